package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/sessiontoken"
	"github.com/starling-db/starling/lease"
)

var value = []byte("v")

// watchFor follows a change feed for a while, and returns its keys, its last checkpoint and its error.
func (c lossCluster) watchFor(d time.Duration, bucket string, o client.WatchOptions) (keys []string, until time.Time, _ error) {
	ctx, cancel := context.WithTimeout(c.Context(), d)
	defer cancel()
	for changes, err := range c.client.Watch(ctx, bucket, o) {
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			return keys, until, err
		}
		for _, e := range changes.Events {
			keys = append(keys, string(e.Key.Partition))
		}
		if !changes.Until.IsZero() {
			until = changes.Until
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys), until, nil
}

// A consumer's copy has an item that the bucket has lost, and no event would remove it.
func TestChangeFeedCheckpoint(t *testing.T) {
	withLossCluster(t, func(c lossCluster) {
		ctx, beginning := c.Context(), client.WatchOptions{Beginning: true}
		must(0, c.client.SetArchiving(ctx, true))
		time.Sleep(3 * time.Second)
		lost, kept := c.keyOn("n3", "single", "lost"), c.keyOn("n1", "single", "kept")
		must(c.client.Set(ctx, "single", lost, value))
		must(c.client.Set(ctx, "single", kept, value))
		keys, checkpoint, err := c.watchFor(10*time.Second, "single", beginning)
		if len(keys) != 2 || err != nil {
			c.Fatalf("before the loss, the feed returned %q and %v", keys, err)
		}
		running := make(chan error, 1)
		go func() {
			_, _, err := c.watchFor(time.Minute, "single", client.WatchOptions{From: checkpoint})
			running <- err
		}()
		c.loseThirdNode()

		// The archive has the lost write, and a new feed normally begins with the last 90 seconds of it.
		keys, later, err := c.watchFor(10*time.Second, "single", beginning)
		if !slices.Equal(keys, []string{string(kept.Partition)}) || err != nil {
			c.Errorf("a feed from the beginning returned %q and %v, want only %s", keys, err, kept)
		}
		if _, _, err := c.watchFor(5*time.Second, "single", client.WatchOptions{From: later}); err != nil {
			c.Errorf("a checkpoint from after the loss: %v", err)
		}
		if _, _, err := c.watchFor(5*time.Second, "single", client.WatchOptions{From: checkpoint}); !errors.Is(err, client.ErrWatchTooOld) {
			c.Errorf("a checkpoint from before the loss: %v", err)
		}
		if _, _, err := c.watchFor(5*time.Second, "safe", client.WatchOptions{From: checkpoint}); err != nil {
			c.Errorf("the feed of a bucket that lost nothing: %v", err)
		}
		if err := <-running; !errors.Is(err, client.ErrWatchTooOld) {
			c.Errorf("a feed that ran during the loss ended with %v", err)
		}
	})
}

func TestSessionToken(t *testing.T) {
	withLossCluster(t, func(c lossCluster) {
		ctx := c.Context()
		lost, kept := c.keyOn("n3", "single", "lost"), c.keyOn("n1", "single", "kept")
		must(c.client.Set(ctx, "single", kept, value))
		listed, evicted, safe := c.client.NewSession(), c.client.NewSession(), c.client.NewSession()
		must(c.client.Set(ctx, "single", lost, value, client.InSession(listed)))
		must(c.client.Get(ctx, "single", lost, client.InSession(evicted)))
		for i := range sessiontoken.SoftMaxEntries {
			must(c.client.Set(ctx, "default", client.NewKey(fmt.Sprint(i), ""), value, client.InSession(evicted)))
		}
		must(c.client.Set(ctx, "default", kept, value, client.InSession(safe), client.Strict()))
		c.loseThirdNode()

		for name, s := range map[string]*client.Session{"lists": listed, "has evicted": evicted} {
			// A write to another bucket must not make the token look recent.
			if _, err := c.client.Set(ctx, "default", lost, value, client.InSession(s)); !errors.Is(err, client.ErrInvalidSession) {
				c.Errorf("a write with a token that %s a lost version returned %v", name, err)
			}
			if _, err := c.client.Get(ctx, "single", lost, client.InSession(s)); !errors.Is(err, client.ErrInvalidSession) {
				c.Errorf("a read with a token that %s a lost version returned %v", name, err)
			}
		}
		// These sessions later read a version from before the loss.
		for name, s := range map[string]*client.Session{"an unaffected": safe, "a new": c.client.NewSession()} {
			for range 2 {
				if _, err := c.client.Get(ctx, "single", kept, client.InSession(s)); err != nil {
					c.Errorf("%s session: %v", name, err)
				}
			}
		}
	})
}

func TestFencingTokenAndVersion(t *testing.T) {
	withLossCluster(t, func(c lossCluster) {
		ctx, inJobs := c.Context(), []lease.Option{lease.Bucket("jobs"), lease.TTL(time.Hour), lease.NoWait()}
		name := string(c.keyOn("n3", "jobs", "lease").Partition)
		report, lost := c.keyOn("n1", "jobs", "report"), c.keyOn("n3", "jobs", "lost")
		first := must(lease.Take(ctx, c.client, name, inJobs...))
		written := must(c.client.Set(ctx, "jobs", lost, value, client.WithFence(first.Token)))
		c.loseThirdNode()

		second := must(lease.Take(ctx, c.client, name, inJobs...))
		if second.Token <= first.Token {
			c.Errorf("the token after the loss is %x, and the one before it %x", second.Token, first.Token)
		}
		if _, err := lease.Renew(ctx, c.client, name, first.Token, inJobs[0]); !errors.Is(err, lease.ErrLost) {
			c.Errorf("renewing the lost lease returned %v", err)
		}
		for _, key := range []client.Key{report, lost} {
			must(c.client.Set(ctx, "jobs", key, value, client.WithFence(second.Token)))
			if _, err := c.client.Set(ctx, "jobs", key, value, client.WithFence(first.Token)); !errors.Is(err, client.ErrStaleToken) {
				c.Errorf("a write to %s by the first holder returned %v", key, err)
			}
		}
		if _, err := c.client.Set(ctx, "jobs", lost, value, client.IfVersion(written.Dot)); !errors.Is(err, client.ErrPrecondition) {
			c.Errorf("a write that expects a lost version returned %v", err)
		}
	})
}

func TestPageToken(t *testing.T) {
	withLossCluster(t, func(c lossCluster) {
		ctx := c.Context()
		scan := func(o client.ScanOptions) (keys []string, resume []byte) {
			for page, err := range c.client.Scan(ctx, "single", o) {
				for _, item := range must(page, err).Items {
					keys = append(keys, string(item.Key.Partition))
				}
				resume = page.Resume
			}
			return keys, resume
		}
		for i := range 60 {
			must(c.client.Set(ctx, "single", client.NewKey(fmt.Sprint(i), ""), value))
		}
		before, resume := scan(client.ScanOptions{Limit: 30})
		c.loseThirdNode()

		survivors, _ := scan(client.ScanOptions{})
		want := slices.DeleteFunc(survivors, func(key string) bool { return slices.Contains(before, key) })
		if got, _ := scan(client.ScanOptions{Resume: resume}); !slices.Equal(got, want) || len(want) == 0 || len(want) == 30 {
			c.Errorf("the scan continued with %q, want %q, which must be some of the other 30 items", got, want)
		}
	})
}

// The context of a lost version must not cover a later version, which its holder has not seen.
func TestCausalContext(t *testing.T) {
	withLossCluster(t, func(c lossCluster) {
		ctx := c.Context()
		lost, kept := c.keyOn("n3", "single", "lost"), c.keyOn("n1", "single", "kept")
		ofLost := must(c.client.Set(ctx, "single", lost, value)).Context
		ofKept := must(c.client.Set(ctx, "single", kept, value)).Context
		c.loseThirdNode()

		must(c.client.Put(ctx, "single", lost, []byte("unseen")))
		must(c.client.Put(ctx, "single", lost, []byte("next"), client.WithContext(ofLost)))
		must(c.client.Put(ctx, "single", kept, []byte("next"), client.WithContext(ofKept)))
		if versions := must(c.client.Get(ctx, "single", lost)).Versions; len(versions) != 2 {
			c.Errorf("the lost item has the versions %v, want two siblings", versions)
		}
		if got, err := must(c.client.Get(ctx, "single", kept)).Value(); string(got) != "next" {
			c.Errorf("the surviving item is %q (%v), want next", got, err)
		}
	})
}
