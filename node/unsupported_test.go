package node

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
)

// Every feature level check produces an error that matches ErrUnsupported and names the old node,
func TestFeatureGatesNameOldNodes(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	g := startLoginNode(t, func(c *config.Config) { c.RepairInterval = time.Hour })
	c := g.mustOpenClient(g.adminCertDir)
	create := func(b client.Bucket) error {
		_, _, err := c.CreateBucket(ctx, b)
		return err
	}
	if err := create(client.Bucket{Name: "accounts", Conflict: client.ConflictLinearizable}); err != nil {
		t.Fatal(err)
	}
	token, err := c.CreateToken(ctx, "ann", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	old := g.metadataManager.Self()
	old.FeatureLevel = 0
	if err := g.metadataManager.SetSelf(ctx, old); err != nil {
		t.Fatal(err)
	}

	errOf := func(_ any, err error) error { return err }
	item := client.ItemRef{Bucket: "accounts", Key: client.NewKey("k", "")}
	for _, want := range []struct {
		reason   string
		code     codes.Code
		sentinel error
		errs     map[string]error
	}{
		{"RING_CHANGE", codes.FailedPrecondition, client.ErrRingChange, map[string]error{
			"linearizable": create(client.Bucket{Name: "b", Conflict: client.ConflictLinearizable}),
			"counter":      create(client.Bucket{Name: "b", Conflict: client.ConflictCounter}),
			"merge":        create(client.Bucket{Name: "b", Conflict: client.ConflictMerge}),
			"schema":       create(client.Bucket{Name: "b", Schema: "s"}),
			"objective":    errOf(c.AlterBucket(ctx, "default", client.BucketChange{RPO: time.Hour})),
			"index":        errOf(c.Indexes("default").Create(ctx, "by-value", []client.IndexField{{}})),
			"transaction":  errOf(c.Transactions().Write(ctx, []client.Action{item.Add(1)})),
			"snapshot":     errOf(c.Transactions().Get(ctx, []client.ItemRef{item})),
			"defaults":     c.SetBucketDefaults(ctx, client.BucketDefaults{R: client.One}),
			"revocation":   errOf(c.RevokeToken(ctx, token.ID)),
		}},
		{"ARCHIVE", codes.FailedPrecondition, client.ErrArchive, map[string]error{
			"backups":         c.SetArchiving(ctx, true),
			"cluster restore": errOf(c.RestoreCluster(ctx, client.ClusterRestoreRequest{})),
		}},
		{"SESSIONS_UNSUPPORTED", codes.Unimplemented, client.ErrUnsupported, map[string]error{
			"session": errOf(c.Put(ctx, "default", item.Key, nil, client.InSession(c.NewSession()))),
		}},
	} {
		for feature, err := range want.errs {
			e, ok := errors.AsType[*client.Error](err)
			switch {
			case !ok || !e.Is(client.ErrUnsupported) || !e.Is(want.sentinel):
				t.Errorf("%s: got %v, want ErrUnsupported and %q", feature, err, want.sentinel)
			case e.Reason != want.reason || e.Code != want.code || e.Tries != 1:
				t.Errorf("%s: got %s (%v) after %d attempts, want %s", feature, e.Reason, e.Code, e.Tries, want.reason)
			case !slices.Equal(e.NodesToUpgrade(), []string{"n1"}) || !strings.Contains(e.Message, "n1"):
				t.Errorf("%s: got nodes %q in %v, want n1", feature, e.NodesToUpgrade(), err)
			}
		}
	}
}
