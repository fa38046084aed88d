package data

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

// lossyBucket has one replica, and lost the items of n6.
const lossyBucket = "lossy"

// goldenLoss is the content of loss.json.
type goldenLoss struct {
	Accepted time.Time
	// Session is the token of the session that wrote the items of lossyBucket.
	Session string
	// Kept and Lost are the partition keys of those items.
	Kept, Lost []string
}

func loadLoss(t *testing.T, dir string) (loss goldenLoss) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, "loss.json"))
	must(t, err)
	must(t, json.Unmarshal(text, &loss))
	return loss
}

// checkLoss checks that the cluster reports the loss, and rejects the positions that clients had before it.
func checkLoss(t *testing.T, cl *client.Client, want goldenLoss) {
	t.Helper()
	ctx := t.Context()
	ring, err := cl.DescribeRing(ctx)
	must(t, err)
	if len(ring.Losses) != 1 {
		t.Fatalf("the losses are %+v, want one", ring.Losses)
	}
	got := ring.Losses[0]
	if !got.Time.Equal(want.Accepted) || got.Kind != client.LossBySkip || !slices.Equal(got.Nodes, []string{"n6"}) {
		t.Errorf("the loss is %+v, want a skip of n6 at %v", got, want.Accepted)
	}
	lostPartitions := func(b client.AffectedBucket) bool { return b.Name == lossyBucket && b.Extent == client.LostPartitions }
	if !slices.ContainsFunc(got.Buckets, lostPartitions) {
		t.Errorf("the loss affects %+v, want partitions of %s", got.Buckets, lossyBucket)
	}

	session, err := cl.ResumeSession(want.Session)
	must(t, err)
	_, err = cl.Get(ctx, lossyBucket, client.NewKey(want.Lost[0], ""), client.InSession(session))
	if !errors.Is(err, client.ErrInvalidSession) {
		t.Errorf("a read in a session from before the loss: %v, want %v", err, client.ErrInvalidSession)
	}
	for offset, wantErr := range map[time.Duration]error{-time.Second: client.ErrWatchTooOld, time.Second: nil} {
		for _, err := range cl.Watch(ctx, lossyBucket, client.WatchOptions{From: want.Accepted.Add(offset)}) {
			if !errors.Is(err, wantErr) {
				t.Errorf("a change feed that starts %v after the loss: %v, want %v", offset, err, wantErr)
			}
			break
		}
	}
}

// checkRestoreAcrossLoss checks that a restore into a new cluster warns of the loss and lacks the lost items,
// and that a restore to the time that the warning names has them.
func checkRestoreAcrossLoss(t *testing.T, c *testcluster.Cluster, want goldenLoss) {
	t.Helper()
	latest, keys := restoreLossyBucket(t, c, "after-loss", time.Time{}, want)
	if !latest.OmitsLostWrites || !slices.Equal(keys, want.Kept) {
		t.Errorf("the latest restore reports %+v and has %q, want only %q", latest, keys, want.Kept)
	}
	earlier, keys := restoreLossyBucket(t, c, "before-loss", latest.RestoreAt, want)
	if all := slices.Concat(want.Kept, want.Lost); !earlier.IncludesLostWrites || !slices.Equal(keys, all) {
		t.Errorf("the restore to %v reports %+v and has %q, want %q", latest.RestoreAt, earlier, keys, all)
	}
}

// restoreLossyBucket returns the loss that a restore reports, and the keys of loss that it has restored.
func restoreLossyBucket(
	t *testing.T, c *testcluster.Cluster, to string, at time.Time, loss goldenLoss,
) (_ client.CrossedLoss, keys []string) {
	t.Helper()
	cl := c.Client()
	request := client.RestoreRequest{Bucket: lossyBucket, To: to, At: at, Apply: true}
	got, err := cl.RestoreBucket(t.Context(), request, client.Timeout(time.Minute))
	must(t, err)
	if len(got.Losses) != 1 || !got.Losses[0].Time.Equal(loss.Accepted) {
		t.Fatalf("the restore into %s reports the losses %+v, want one at %v", to, got.Losses, loss.Accepted)
	}
	awaitRestored(t, c, to)
	for _, key := range slices.Concat(loss.Kept, loss.Lost) {
		if len(liveValues(readItem(t, cl, to, client.NewKey(key, ""), client.Default))) > 0 {
			keys = append(keys, key)
		}
	}
	return got.Losses[0], keys
}
