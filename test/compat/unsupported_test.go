//go:build unix

package compat

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/lease"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/proctest"
)

// checkUnsupportedErrors uses features that release r lacks. The first numUpgraded nodes are
// upgraded, and the others run r. Each error must match ErrUnsupported and name only old nodes.
func checkUnsupportedErrors(t *testing.T, c *proctest.Cluster, r release.Release, numUpgraded int) {
	t.Helper()
	var old []string
	for i := numUpgraded; i < c.Size(); i++ {
		old = append(old, c.Node(i).Name)
	}
	for feature, err := range tryNewFeatures(t, c.Client(), r, numUpgraded == 0) {
		e, ok := errors.AsType[*client.Error](err)
		if !ok || !e.Is(client.ErrUnsupported) || len(e.NodesToUpgrade()) == 0 {
			t.Errorf("%s on %s with old nodes %v: got %v, want ErrUnsupported with nodes", feature, r.Name, old, err)
			continue
		}
		for _, node := range e.NodesToUpgrade() {
			if !slices.Contains(old, node) || !strings.Contains(e.Message, node) {
				t.Errorf("%s on %s with old nodes %v: got node %s in %v", feature, r.Name, old, node, err)
			}
		}
	}
}

// tryNewFeatures returns the errors of calls that release r (0.1 or 0.2) lacks. Unless allOld is
// set, it omits the calls that an upgraded node may serve or reject for another reason.
func tryNewFeatures(t *testing.T, c *client.Client, r release.Release, allOld bool) map[string]error {
	ctx := t.Context()
	errOf := func(_ any, err error) error { return err }
	key := client.NewKey("unsupported", "")
	_, _, policyErr := c.CreateBucket(ctx, client.Bucket{Name: "early", Conflict: client.ConflictMerge})
	errs := map[string]error{
		"policy":          policyErr,
		"schema":          errOf(c.AlterBucket(ctx, "default", client.BucketChange{Schema: "s"})),
		"session":         errOf(c.Get(ctx, "default", key, client.InSession(c.NewSession()))),
		"staleness":       errOf(c.Get(ctx, "default", key, client.MaxStaleness(time.Second))),
		"written at":      errOf(c.Get(ctx, "default", key, client.MaxStaleness(time.Second), client.WrittenAt(client.All))),
		"index":           errOf(c.Indexes("default").Create(ctx, "early", []client.IndexField{{}})),
		"snapshot":        errOf(c.Transactions().Get(ctx, []client.ItemRef{{Bucket: "default", Key: key}})),
		"cluster restore": errOf(c.RestoreCluster(ctx, client.ClusterRestoreRequest{})),
	}
	if !allOld {
		return errs
	}
	errs["counter"] = errOf(c.Counter("default", key).Add(ctx, 1))
	errs["full backup"] = errOf(c.StartFullBackup(ctx))
	errs["keep TTL"] = c.BatchPut(ctx, "default", []client.PutItem{{Key: key}}, client.KeepTTL())[0].Err
	if r == release.First {
		errs["set"] = errOf(c.Set(ctx, "default", key, []byte("v")))
		errs["lease"] = errOf(lease.Take(ctx, c, "job"))
		errs["backups"] = c.SetArchiving(ctx, true)
		errs["objective"] = errOf(c.AlterBucket(ctx, "default", client.BucketChange{RPO: time.Hour}))
	}
	return errs
}
