package scenario

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/test/memcluster"
)

func TestUnfinishedIndexBuild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		ctx, cluster := t.Context(), memcluster.Start(t, 1)
		c, err := client.Open(ctx, cluster.Addrs(), client.DialWith(cluster.Dial))
		must(c, err)
		defer c.Close()
		wantWarning := func(want bool) {
			t.Helper()
			findings, err := doctor.RunChecks(ctx, c)
			if err != nil || want != slices.ContainsFunc(findings, func(f doctor.Finding) bool {
				return f.State == doctor.StateWarn && f.Message == "n1 has not finished building 1 index"
			}) {
				t.Errorf("got %+v, %v; want an index warning: %t", findings, err, want)
			}
		}
		must(c.Set(ctx, "default", client.NewKey("k", ""), []byte(`"v"`)))
		must(c.Indexes("default").Create(ctx, "value", []client.IndexField{{}}))
		must(nil, c.Indexes("default").Wait(ctx, "value", nil))
		synctest.Wait()
		wantWarning(false)

		// A build takes no simulated time, so reset the local index to its unbuilt state.
		d, err := index.Compile(index.Field{Type: index.String})
		must(d, err)
		store := cluster.Nodes[0].Real().Store().Indexes()
		for id := range store.Progress() {
			must(nil, store.Add(ctx, id, d))
		}
		wantWarning(true)
	})
}
