package doctor

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

func TestGCCheck(t *testing.T) {
	waitsFor := func(cause string) []client.GCWait { return []client.GCWait{{Cause: cause, Detail: "<" + cause + ">"}} }
	for _, test := range []struct {
		a, b                 *client.GCStatus
		state, message, help string
	}{
		{&client.GCStatus{QueuedItems: 5}, nil, StateOK, "no responding node", ""},
		{&client.GCStatus{Oldest: time.Minute, Waits: waitsFor("time")}, nil, StateOK, "only needs time", ""},
		{&client.GCStatus{Waits: waitsFor("migration")}, nil, StateOK, "<migration>", ""},
		{&client.GCStatus{QueuedItems: 5, Oldest: time.Hour, Overdue: true}, &client.GCStatus{QueuedItems: 2},
			StateWarn, "about 7 item replicas", "does not shrink"},
		{&client.GCStatus{Oldest: time.Hour, Overdue: true, Waits: waitsFor("time")}, &client.GCStatus{Waits: waitsFor("hints")},
			StateWarn, "behind: <hints>", "starling hints"},
	} {
		s := healthyState()
		s.status.Nodes[0].Lag = &client.Lag{GC: test.a}
		s.status.Nodes[1].Lag = &client.Lag{GC: test.b}
		all := diagnose(s)
		f := all[slices.IndexFunc(all, func(f Finding) bool { return f.Check == "gc" })]
		if f.State != test.state || !strings.Contains(f.Message, test.message) || !strings.Contains(f.Help, test.help) {
			t.Errorf("got %+v, want %+v", f, test)
		}
	}
}
