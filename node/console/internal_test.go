package console

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/ring"
)

func TestFormatValue(t *testing.T) {
	for _, c := range []struct {
		name, value, form, text string
		cut                     bool
	}{
		{"text", "hello", "text", "hello", false},
		{"empty", "", "text", "", false},
		{"JSON", `{"a":[1]}`, "JSON", "{\n  \"a\": [\n    1\n  ]\n}", false},
		{"characters that need escaping", strings.Repeat("<", 30), "text", strings.Repeat("<", 20), true},
		{"not quite JSON", `{"a":`, "text", `{"a":`, false},
		{"bytes", "\x00\x01", "bytes", "00000000  00 01                                             |..|\n", false},
		{"long text", strings.Repeat("ü", 60), "text", strings.Repeat("ü", 50), true},
		{"a character that is cut", "x" + strings.Repeat("ü", 60), "text", "x" + strings.Repeat("ü", 49), true},
	} {
		if got := formatValue([]byte(c.value), 100); got != (formattedValue{c.form, c.text, c.cut}) {
			t.Errorf("%s: %+v", c.name, got)
		}
	}
}

func TestKeyPreview(t *testing.T) {
	for key, want := range map[string]string{
		"": "(empty)", "a b": "a b", " ": "0x20", "a\n": "0x610a", "\u202e": "0xe280ae",
		"x" + strings.Repeat("ü", 60): "x" + strings.Repeat("ü", 49) + "…",
		strings.Repeat("\xff", 33):    "0x" + strings.Repeat("ff", 32) + "…",
	} {
		if got := keyPreview([]byte(key)); got != want {
			t.Errorf("keyPreview(%q) = %q, want %q", key, got, want)
		}
	}
}

func TestItemCommand(t *testing.T) {
	for want, of := range map[string]struct {
		bucket string
		key    client.Key
	}{
		"cart:42":                           {"default", client.NewKey("cart:42", "")},
		"'two words' --bucket b --sort a/b": {"b", client.NewKey("two words", "a/b")},
		`'it'\''s'`:                         {"default", client.NewKey("it's", "")},
		`'$(reboot)' --sort -x`:             {"default", client.NewKey("$(reboot)", "-x")},
		"--bucket b -- --addr=x":            {"b", client.NewKey("--addr=x", "")},
		`$'a\x0a'`:                          {"default", client.NewKey("a\n", "")},
		"KEY --sort SORT":                   {"default", client.NewKey("\x00\xff", "a\x00")},
	} {
		if got := itemCommand("get", of.bucket, of.key, nil); got != "starling get "+want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

// TestRingMap compares the map with partition counts that it computes independently.
func TestRingMap(t *testing.T) {
	members := []ring.Member{{ID: ring.NodeID{1}, Weight: 1}, {ID: ring.NodeID{2}, Weight: 1},
		{ID: ring.NodeID{3}, Weight: 1}, {ID: ring.NodeID{4}, Weight: 1}}
	l, err := ring.Plan(ring.PlanInput{Members: members, Partitions: 64, Replicas: 4, Version: 1})
	if err != nil {
		t.Fatal(err)
	}
	e := ring.Genesis(l)
	down := map[client.NodeID]bool{{1}: true, {2}: true}
	m := newRingMap(e, 3, func(id client.NodeID) bool { return !down[id] }, ring.NodeID{3})
	want, owned := [numCellStates]int{}, 0
	for p := range 64 {
		numDown := 0
		for _, id := range l.Owners(p, 3) {
			if down[id] {
				numDown++
			}
			if id == (ring.NodeID{3}) {
				owned++
			}
		}
		want[[]int{cellHealthy, cellDegraded, cellUnavailable}[numDown]]++
	}
	for kind, k := range m.Kinds {
		if k.Partitions != want[kind] || strings.Count(k.Path, "M") != want[kind] && kind != cellHealthy {
			t.Errorf("%s: %d, want %d", k.Text, k.Partitions, want[kind])
		}
	}
	if m.Owned != owned || m.Columns*m.Rows < 64 || want[cellUnavailable] == 0 || want[cellDegraded] == 0 {
		t.Errorf("owned %d, want %d; %d × %d cells", m.Owned, owned, m.Columns, m.Rows)
	}
}

func TestNumberFormatting(t *testing.T) {
	for _, c := range [][2]string{
		{formatDuration(24 * time.Hour), "24h"}, {formatDuration(90 * time.Minute), "1h30m"}, {formatDuration(2 * time.Minute), "2m"},
		{formatDuration(10 * time.Second), "10s"}, {formatDuration(0), ""}, {formatDuration(time.Hour + time.Second), "1h0m1s"},
		{formatInt(0), "0"}, {formatInt(999), "999"}, {formatInt(1000), "1,000"},
		{formatInt(-123456), "-123,456"}, {formatInt(1234567), "1,234,567"},
		{formatAge(0), "0s"}, {formatAge(5*time.Minute + 18*time.Second), "5m"}, {formatAge(71 * time.Hour), "2 days"},
		{formatNumber(0), "0"}, {formatNumber(9.99), "10"}, {formatNumber(.0123), "0.012"},
		{formatNumber(1e-5), "<0.001"}, {formatNumber(1234.5), "1,235"},
		{formatLatency(150 * time.Microsecond), "0.15 ms"}, {formatLatency(1500 * time.Millisecond), "1.5 s"},
		{pluralize(1, "node", "nodes"), "1 node"},
	} {
		if c[0] != c[1] {
			t.Errorf("%q, want %q", c[0], c[1])
		}
	}
}
