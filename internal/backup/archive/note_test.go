package archive

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
)

// noteObject seals and opens an object that has a header and no blocks.
func noteObject(t testing.TB, header []byte) *Object {
	t.Helper()
	object, _, err := testKey.Seal("note/a", fixedRand(), header, Blocks{})
	must(t, err)
	b, err := io.ReadAll(object)
	must(t, err)
	o, err := testKey.Open("note/a", readFrom(b))
	must(t, err)
	return o
}

func TestNotesRoundTrip(t *testing.T) {
	for _, want := range []Spans{nil, AllTime, {{boundaryAt(1), boundaryAt(2)}, {boundaryAt(4), causal.MaxHLC}}} {
		if got, err := noteObject(t, AppendCoverage(nil, want)).Coverage(); err != nil || !slices.Equal(got, want) {
			t.Errorf("%v, %v; want %v", got, err, want)
		}
	}
	for _, want := range []RetentionRule{
		{RetainPoint, boundaryAt(3), 0}, {RetainDaily, 0, 30}, {RetainMonthly, 0, MaxRetentionCount},
	} {
		if got, err := noteObject(t, want.Append(nil)).RetentionRule(); err != nil || got != want {
			t.Errorf("%v, %v; want %v", got, err, want)
		}
	}
	backwards := AppendCoverage(nil, Spans{{2, 1}})
	touching := AppendCoverage(nil, Spans{{1, 2}, {2, 3}})
	for i, bad := range [][]byte{nil, {1}, backwards, touching, append(AppendCoverage(nil, AllTime), 0)} {
		if got, err := noteObject(t, bad).Coverage(); !errors.As(err, new(*DamagedError)) {
			t.Errorf("%d: %v, %v", i, got, err)
		}
	}
	for i, bad := range [][]byte{nil, {1}, RetentionRule{Kind: 4, Count: 1}.Append(nil), RetentionRule{Kind: RetainDaily}.Append(nil), RetentionRule{Kind: RetainDaily, Count: MaxRetentionCount + 1}.Append(nil)} {
		if got, err := noteObject(t, bad).RetentionRule(); !errors.As(err, new(*DamagedError)) {
			t.Errorf("%d: %v, %v", i, got, err)
		}
	}
}

func TestRetentionRuleTimes(t *testing.T) {
	latest := BoundaryBefore(time.Date(2026, 3, 2, 0, 0, 5, 0, time.UTC))
	for _, c := range []struct {
		keep RetentionRule
		want string
	}{
		{RetentionRule{RetainPoint, boundaryAt(5), 0}, "2026-05-04T12:00:05"},
		{RetentionRule{RetainDaily, 0, 4}, "2026-03-02T00:00:00 2026-03-01T00:00:00 2026-02-28T00:00:00 2026-02-27T00:00:00"},
		{RetentionRule{RetainMonthly, 0, 4}, "2026-03-01T00:00:00 2026-02-01T00:00:00 2026-01-01T00:00:00 2025-12-01T00:00:00"},
	} {
		var got []string
		for _, h := range c.keep.RestorePoints(latest) {
			if h != h.Next().Boundary() {
				t.Errorf("%v is not a segment boundary", h)
			}
			got = append(got, h.Next().Time().Format("2006-01-02T15:04:05"))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%+v: %s, want %s", c.keep, got, c.want)
		}
	}
	if n := len(RetentionRule{RetainMonthly, 0, MaxRetentionCount}.RestorePoints(latest)); n != 56*12+2 {
		t.Errorf("%d months since 1970", n)
	}
}

func TestRetentionRuleNames(t *testing.T) {
	for name, good := range map[string]bool{
		"before-2.0": true, "daily": true, "4": true, strings.Repeat("a", 63): true,
		"": false, "Before": false, "a/b": false, "..": false, "-a": false, "a b": false, "a\n": false, strings.Repeat("a", 64): false,
	} {
		if err := ValidateRuleName(name); (err == nil) != good {
			t.Errorf("%q: %v", name, err)
		}
	}
}

// FuzzNotes decodes arbitrary bytes as each kind of note. Any input that decodes must re-encode to
// the same bytes.
func FuzzNotes(f *testing.F) {
	f.Add(AppendCoverage(nil, Spans{{1, 2}, {4, 5}}))
	f.Add(RetentionRule{RetainPoint, 7, 0}.Append(nil))
	f.Add(RetentionRule{RetainDaily, 0, 7}.Append(nil))
	f.Fuzz(func(t *testing.T, header []byte) {
		o := noteObject(t, header)
		if s, err := o.Coverage(); err == nil && !bytes.Equal(AppendCoverage(nil, s), header) {
			t.Errorf("%x does not round-trip: decoded as %v", header, s)
		}
		if k, err := o.RetentionRule(); err == nil && !bytes.Equal(k.Append(nil), header) {
			t.Errorf("%x does not round-trip: decoded as %+v", header, k)
		}
	})
}
