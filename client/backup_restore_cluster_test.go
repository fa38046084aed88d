package client_test

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/memcluster"
)

func bucketNames(t *testing.T, c *client.Client) (names []string) {
	t.Helper()
	buckets, err := c.ListBuckets(t.Context())
	noError(t, err)
	for _, b := range buckets {
		names = append(names, b.Name)
	}
	return names
}

func TestRestoreCluster(t *testing.T) {
	configure := withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		const drill = "drill-restore-20260504T120306Z"
		_, old := startArchivingCluster(t, configure, 3,
			client.Bucket{Name: "carts", W: 3}, client.Bucket{Name: "drill-bits", Conflict: client.ConflictLinearizable},
			client.Bucket{Name: "dropped"}, client.Bucket{Name: drill})
		_, err := old.AlterBucket(ctx, "default", client.BucketChange{W: client.All, TTL: time.Hour})
		noError(t, errors.Join(err, old.DropBucket(ctx, "dropped")))
		time.Sleep(10 * time.Second) // the changes become restorable although the cluster is idle

		c := openClient(t, memcluster.StartWith(t, func(c *config.Config) {
			configure(c)
			c.Cluster = "new"
		}, "default", "default"))
		r := client.ClusterRestoreRequest{Apply: true}

		// A single conflicting bucket prevents all changes.
		_, _, err = c.CreateBucket(ctx, client.Bucket{Name: "drill-bits"})
		noError(t, err)
		if _, err := c.RestoreCluster(ctx, r); !errors.Is(err, client.ErrBucketExists) ||
			!strings.Contains(err.Error(), "siblings instead of linearizable") || len(bucketNames(t, c)) != 2 {
			t.Fatalf("got %v and the buckets %v", err, bucketNames(t, c))
		}
		noError(t, c.DropBucket(ctx, "drill-bits"))
		if plan, err := c.RestoreCluster(ctx, client.ClusterRestoreRequest{}); err != nil ||
			len(plan.Buckets) != 3 || len(bucketNames(t, c)) != 1 {
			t.Fatalf("the dry run returned %+v, %v and left the buckets %v", plan, err, bucketNames(t, c))
		}

		first, err := c.RestoreCluster(ctx, r)
		noError(t, err)
		if len(first.Warnings) != 1 || !strings.Contains(first.Warnings[0], drill) {
			t.Errorf("the warnings are %q", first.Warnings)
		}
		if got := first.Buckets[0].Adjustments; len(got) != 2 || got[1] != "W is lowered from 3 to 2" {
			t.Errorf("the adjustments of carts are %q", got)
		}

		// A second call restores the dropped bucket to the first call's restore time, although the
		// archive now has later writes.
		noError(t, c.DropBucket(ctx, "carts"))
		_, err = old.Set(ctx, "carts", client.NewKey("k", ""), []byte("later"))
		noError(t, err)
		time.Sleep(time.Minute)
		second, err := c.RestoreCluster(ctx, r)
		if err != nil || !second.At.Equal(first.At) ||
			!slices.Equal(second.Resumed, []string{"default", "drill-bits"}) {
			t.Fatalf("the second call returned %+v, %v", second, err)
		}
		time.Sleep(time.Minute)
		if names := bucketNames(t, c); !slices.Equal(names, []string{"carts", "default", "drill-bits"}) {
			t.Fatalf("the buckets are %v", names)
		}
		for _, name := range bucketNames(t, c) {
			if got, err := c.Get(ctx, name, client.NewKey("k", "")); err != nil || len(got.Versions) != 1 ||
				string(got.Versions[0].Value) != name {
				t.Errorf("bucket %s has %+v, %v", name, got, err)
			}
		}
		want := bucketSettings(t, old, "default")
		if want[0] = 2; bucketSettings(t, c, "default") != want {
			t.Errorf("the settings of default are %v, want %v", bucketSettings(t, c, "default"), want)
		}

		// Once the archive holds two clusters, a call without a cluster ID still reports the
		// finished restores, but fails as ambiguous if it would start a new one.
		noError(t, c.SetArchiving(ctx, true))
		time.Sleep(time.Minute)
		if third, err := c.RestoreCluster(ctx, r); err != nil || len(third.Resumed) != 3 {
			t.Errorf("the third call returned %+v, %v", third, err)
		}
		noError(t, c.DropBucket(ctx, "carts"))
		if _, err := c.RestoreCluster(ctx, r); !errors.Is(err, client.ErrArchive) ||
			!strings.Contains(err.Error(), first.ClusterID) {
			t.Errorf("an ambiguous call returned %v", err)
		}
		r.Cluster, r.At = first.ClusterID, first.At.Add(time.Second)
		if _, err := c.RestoreCluster(ctx, r); !errors.Is(err, client.ErrBucketExists) {
			t.Errorf("a call for another time returned %v", err)
		}
	})
}

// If a restore finds corrupt data midway, the bucket stays unavailable. The default bucket cannot
// be dropped to start over, so repeating the call with AllowPartial must finish the restore.
func TestRestoreClusterWithDamagedData(t *testing.T) {
	configure := withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		_, old := startArchivingCluster(t, configure, 1)
		noise := make([]byte, 64<<10)
		rand.Read(noise)
		_, err := old.Set(ctx, "default", client.NewKey("large", ""), noise)
		noError(t, err)
		time.Sleep(2 * time.Minute)
		var cfg config.Config
		configure(&cfg)
		logs, err := filepath.Glob(filepath.Join(cfg.Archive, "*", "log", "*", "*", "*"))
		noError(t, err)
		for _, name := range logs {
			if b, err := os.ReadFile(name); err == nil && len(b) > len(noise) {
				b[len(b)/2]++
				noError(t, errors.Join(os.Remove(name), os.WriteFile(name, b, 0o600)))
			}
		}

		c := openClient(t, memcluster.StartWith(t, func(c *config.Config) {
			configure(c)
			c.Cluster = "new"
		}, "default"))
		for _, partial := range []bool{false, true} {
			_, err := c.RestoreCluster(ctx, client.ClusterRestoreRequest{Apply: true, AllowPartial: partial})
			noError(t, err)
			time.Sleep(2 * time.Minute)
			got, err := c.Get(ctx, "default", client.NewKey("k", ""))
			if partial && (err != nil || !got.Found()) || !partial && !errors.Is(err, client.ErrRestoring) {
				t.Errorf("with AllowPartial %v, the item is %+v, %v", partial, got, err)
			}
		}
	})
}
