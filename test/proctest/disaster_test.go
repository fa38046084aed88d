//go:build unix

package proctest

import (
	"crypto/rand"
	"flag"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/long"
)

var (
	disasterRunsFlag = flag.Int("disasters", 1,
		"how many times TestRestoreAfterClusterLoss loses the whole cluster")
	disasterLoadTimeFlag = flag.Duration("disaster-load", 40*time.Second,
		"how long clients write before the cluster is lost, at most")
	disasterWriteRateFlag = flag.Int("disaster-rate", 300, "writes a second before that")
)

// maxDataLoss is the recovery point objective: the longest period of writes that may be lost when all
// nodes are destroyed. A busy machine can exceed it, so it is enforced only with -strict-figures.
const maxDataLoss = 5 * time.Second

// TestRestoreAfterClusterLoss destroys all nodes and their disks at a random time, under load and
// while single nodes are being killed and restarted. A new cluster of a different size restores the
// archive. It must have every write acknowledged up to the reported restore time, which must not
// precede the time that the old cluster reported as archived.
func TestRestoreAfterClusterLoss(t *testing.T) {
	long.Test(t)
	for n := range *disasterRunsFlag {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			loseClusterAndRestore(t, replacementConfigs[n%len(replacementConfigs)])
		})
	}
}

// replacementConfig is the configuration of the cluster that replaces the lost one.
type replacementConfig struct{ nodes, replicas, partitions int }

var replacementConfigs = []replacementConfig{
	{nodes: 3, replicas: 3, partitions: 256},
	{nodes: 7, replicas: 5, partitions: 64},
	{nodes: 1, replicas: 1, partitions: 16},
}

func loseClusterAndRestore(t *testing.T, next replacementConfig) {
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "key")
	key, err := archive.NewKey(rand.Reader)
	must(t, err)
	must(t, os.WriteFile(file, []byte(key.Text()), 0o600))
	archiveStore, err := store.Open(dir, store.Options{})
	must(t, err)
	_, err = backup.Init(t.Context(), archiveStore, key, rand.Reader)
	must(t, err)
	args := []string{"--archive", dir, "--archive-key", file}

	c := New(t, Options{Args: args})
	cl := c.Client()
	must(t, cl.SetArchiving(t.Context(), true, client.Timeout(WaitTimeout)))
	_, _, err = cl.CreateBucket(t.Context(), client.Bucket{Name: "counts", Conflict: client.ConflictLWW})
	must(t, err)
	w := startCounterWorkload(t, c)
	until, worst, down := w.killRandomNodes(c, cl,
		(time.Duration(mathrand.Int64N(int64(*disasterLoadTimeFlag)))+*disasterLoadTimeFlag)/2)
	c.Kill9(slices.DeleteFunc(c.AllIndexes(), func(i int) bool { return i == down })...)
	lost := time.Now()
	w.stop()
	t.Logf("%d writes; the most that could have been lost was %v, at the end %v", w.numAcked(), worst, lost.Sub(until))
	if *enforceTargetsFlag && worst > maxDataLoss {
		t.Errorf("the archive lagged by %v, which exceeds the recovery point objective", worst)
	}

	after := New(t, Options{Nodes: next.nodes, Name: "after", Args: append(args, "--partitions", strconv.Itoa(next.partitions))})
	ac := after.Client()
	_, _, err = ac.CreateBucket(t.Context(), client.Bucket{Name: "counts", Conflict: client.ConflictLWW, N: next.replicas})
	must(t, err)
	r, err := ac.RestoreBucket(t.Context(), client.RestoreRequest{Bucket: "counts", To: "counts", Apply: true}, client.Timeout(WaitTimeout))
	must(t, err)
	if r.At.Before(until) {
		t.Errorf("restored to %v, but the archive was reported complete up to %v", r.At, until)
	}
	after.Within(WaitTimeout, "the bucket is restored", func() bool {
		for i := range numCounterWriters { // enough keys to reach every node
			if _, err := ac.Get(t.Context(), "counts", client.NewKey(strconv.Itoa(i), "")); err != nil {
				return false
			}
		}
		return true
	})
	t.Logf("restored to %v before the end", lost.Sub(r.At))
	w.checkRestored(ac, r.At)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// counterWorkload is a workload in which each item has one writer that stores increasing numbers.
type counterWorkload struct {
	t       *testing.T
	done    chan struct{}
	writing sync.WaitGroup

	mu     sync.Mutex
	writes map[string][]counterWrite // by key, in order
}

type counterWrite struct {
	value     int
	startTime time.Time
	acked     bool
	dot       client.Dot
}

// numCounterWriters is the number of counter items, each with its own writer.
const numCounterWriters = 60

func startCounterWorkload(t *testing.T, c *Cluster) *counterWorkload {
	w := &counterWorkload{t: t, done: make(chan struct{}), writes: map[string][]counterWrite{}}
	cl := c.Client()
	for i := range numCounterWriters {
		w.writing.Go(func() { w.write(cl, strconv.Itoa(i)) })
	}
	return w
}

func (w *counterWorkload) write(cl *client.Client, key string) {
	tick := time.NewTicker(time.Second * numCounterWriters / time.Duration(*disasterWriteRateFlag))
	defer tick.Stop()
	for n := 1; ; n++ {
		select {
		case <-w.done:
			return
		case <-tick.C:
		}
		begun := time.Now()
		written, err := cl.Put(w.t.Context(), "counts", client.NewKey(key, ""), []byte(strconv.Itoa(n)), client.Timeout(3*time.Second))
		one := counterWrite{value: n, startTime: begun, acked: err == nil}
		if err == nil {
			one.dot = written.Dot
		}
		w.mu.Lock()
		w.writes[key] = append(w.writes[key], one)
		w.mu.Unlock()
	}
}

func (w *counterWorkload) stop() {
	close(w.done)
	w.writing.Wait()
}

func (w *counterWorkload) numAcked() (n int) {
	for _, all := range w.writes {
		for _, one := range all {
			if one.acked {
				n++
			}
		}
	}
	return n
}

// killRandomNodes periodically kills and restarts a random node. It returns the time up to which the
// archive is complete, the largest archive lag observed, and the index of the node that is still
// down, or -1. It runs for length, and then until the archive is within maxDataLoss of that time, so
// that a stalled archive fails the test on any machine.
func (w *counterWorkload) killRandomNodes(
	c *Cluster, cl *client.Client, length time.Duration,
) (until time.Time, worst time.Duration, down int) {
	down = -1
	next := time.Now().Add(5 * time.Second)
	end := time.Now().Add(length)
	wantUntil := end.Add(-maxDataLoss)
	for ; time.Now().Before(end) || until.Before(wantUntil); time.Sleep(200 * time.Millisecond) {
		if time.Since(end) > WaitTimeout {
			w.t.Errorf("the archive is complete up to %v, want at least %v", until, wantUntil)
			break
		}
		if time.Now().After(next) {
			if next = time.Now().Add(3 * time.Second); down >= 0 {
				c.Restart(down)
				down, next = -1, time.Now().Add(8*time.Second)
			} else {
				down = mathrand.IntN(c.Size())
				c.Kill9(down)
			}
		}
		a, err := cl.DescribeArchive(w.t.Context(), client.Timeout(time.Second))
		if err != nil || a.Until.IsZero() {
			continue
		}
		if a.Until.After(until) {
			until = a.Until
		}
		worst = max(worst, time.Since(until))
	}
	return until, worst, down
}

// checkRestored verifies the items restored to time at. Each must hold the last acknowledged value with a
// timestamp before at, or a later value whose write had an unknown outcome.
func (w *counterWorkload) checkRestored(cl *client.Client, at time.Time) {
	for key, all := range w.writes {
		got, err := cl.Get(w.t.Context(), "counts", client.NewKey(key, ""), client.Timeout(WaitTimeout))
		must(w.t, err)
		have := 0
		if got.Found() {
			value, err := got.Value()
			must(w.t, err)
			have, err = strconv.Atoi(string(value))
			must(w.t, err)
		}
		least, most := 0, 0
		for _, one := range all {
			if one.acked && one.dot.HLC.Time().Before(at) {
				least = one.value
			}
			if !one.acked && one.startTime.Before(at.Add(time.Second)) || one.acked && one.dot.HLC.Time().Before(at) {
				most = one.value
			}
		}
		if have < least || have > most {
			w.t.Errorf("item %s is %d after a restore to %v, want %d to %d", key, have, at, least, most)
		}
	}
}
