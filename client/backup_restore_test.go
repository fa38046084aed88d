package client_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/memcluster"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startArchivingCluster starts a cluster with backups enabled, and creates buckets in it. Every bucket,
// including the default bucket, gets the item "k" with the bucket's name as its value.
func startArchivingCluster(
	t *testing.T, configure func(*config.Config), nodes int, buckets ...client.Bucket,
) (*memcluster.Cluster, *client.Client) {
	t.Helper()
	cluster := memcluster.StartWith(t, configure, slices.Repeat([]string{"default"}, nodes)...)
	c := openClient(t, cluster)
	noError(t, c.SetArchiving(t.Context(), true))
	time.Sleep(2 * time.Second)
	names := []string{"default"}
	for _, b := range buckets {
		_, _, err := c.CreateBucket(t.Context(), b)
		noError(t, err)
		names = append(names, b.Name)
	}
	for _, name := range names {
		_, err := c.Set(t.Context(), name, client.NewKey("k", ""), []byte(name))
		noError(t, err)
	}
	time.Sleep(90 * time.Second) // for the first full backup
	return cluster, c
}

// bucketSettings returns the bucket settings that a restore copies. They are all nil if the bucket does
// not exist.
func bucketSettings(t *testing.T, c *client.Client, name string) (settings [8]any) {
	t.Helper()
	buckets, err := c.ListBuckets(t.Context())
	noError(t, err)
	for _, b := range buckets {
		if b.Name == name {
			settings = [...]any{b.N, b.R, b.W, b.Conflict, b.Durability, b.TTL, b.RPO, b.RTO}
		}
	}
	return settings
}

// An existing empty bucket takes the settings that the source had at the restore time.
func TestRestoreIntoAnEmptyBucket(t *testing.T) {
	configure := withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		_, c := startArchivingCluster(t, configure, 1, client.Bucket{
			Name: "sessions", R: client.One, W: client.All, Conflict: client.ConflictLWW,
			Durability: client.DurabilityMemory, TTL: time.Hour, RPO: 5 * time.Second, RTO: time.Minute,
		})
		want, at := bucketSettings(t, c, "sessions"), time.Now().Truncate(time.Second)
		time.Sleep(time.Second)
		_, err := c.AlterBucket(ctx, "sessions", client.BucketChange{TTL: time.Second})
		noError(t, err)
		time.Sleep(90 * time.Second)

		_, _, err = c.CreateBucket(ctx, client.Bucket{Name: "empty", Conflict: client.ConflictLWW})
		noError(t, err)
		_, err = c.RestoreBucket(ctx, client.RestoreRequest{Bucket: "sessions", At: at, To: "empty", Apply: true})
		noError(t, err)
		if got := bucketSettings(t, c, "empty"); got != want {
			t.Errorf("the settings are %v, want %v", got, want)
		}
	})
}

func TestRestoresAreTasks(t *testing.T) {
	configure := withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		cluster, c := startArchivingCluster(t, configure, 3, client.Bucket{Name: "carts"})
		start := func(to string) string {
			t.Helper()
			_, err := c.RestoreBucket(ctx, client.RestoreRequest{Bucket: "carts", To: to, Apply: true})
			noError(t, err)
			time.Sleep(100 * time.Millisecond)
			list, err := c.Tasks(ctx)
			noError(t, err)
			if len(list.Tasks) == 0 || list.Tasks[0].Kind != "restore" || list.Tasks[0].State != client.TaskRunning ||
				list.Tasks[0].Arguments[0].Value != to {
				t.Fatalf("the tasks during the restore into %s are %+v", to, list.Tasks)
			}
			return list.Tasks[0].ID
		}

		id := start("canceled")
		if got, err := c.CancelTask(ctx, id); err != nil || got.State != client.TaskCancelled {
			t.Errorf("cancel returned %+v, %v", got, err)
		}
		time.Sleep(5 * time.Second) // let the cancellation reach all nodes
		if got := bucketSettings(t, c, "canceled"); got[0] != nil {
			t.Errorf("the bucket of a canceled restore exists: %v", got)
		}

		_, _, err := c.CreateBucket(ctx, client.Bucket{Name: "existing"})
		noError(t, err)
		id = start("existing")
		if _, err := c.CancelTask(ctx, id); !errors.Is(err, client.ErrArchive) {
			t.Errorf("canceling a restore into an existing bucket returned %v", err)
		}
		if got, err := c.WaitTask(ctx, id, nil); err != nil || got.State != client.TaskDone ||
			!got.Ended.After(got.Started) {
			t.Errorf("wait returned %+v, %v", got, err)
		}

		id = start("done")
		_, err = c.WaitTask(ctx, id, nil)
		noError(t, err)
		time.Sleep(5 * time.Second)
		if got, err := c.CancelTask(ctx, id); err != nil || got.State != client.TaskDone ||
			bucketSettings(t, c, "done")[0] == nil {
			t.Errorf("canceling a finished restore returned %+v, %v", got, err)
		}
		for range 4 * len(cluster.Nodes) {
			list, err := c.Tasks(ctx)
			noError(t, err)
			if n := len(slices.DeleteFunc(list.Tasks, func(t client.Task) bool { return t.ID != id })); n != 1 {
				t.Errorf("the restore is listed %d times", n)
			}
		}
	})
}
