//go:build !release_3473b90 && !release_29c39ac && !release_4c0d286 && !release_dbc9d3c5

package writer

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Two more nodes are members for a while. Their directories are not kept.
const (
	spares = 2
	// healed is the index of the node that self-healing removes.
	healed = nodes
	// lost is the index of the node whose loss an operator accepts.
	lost = nodes + 1
)

func addSpares(o *testcluster.Options)  { o.SpareNodes = spares }
func isDiscarded(v causal.Version) bool { return v.ValueDiscarded }

// heal lets self-healing remove a dead member, and then suspends it for a day. It must run before the
// bucket "single" exists, because that bucket blocks self-healing.
func (w *writer) heal() {
	w.t.Helper()
	w.join(healed)
	w.must(w.cl.SetSelfHealing(w.t.Context(), client.SelfHealingChange{On: true, Delay: 10 * time.Second}))
	w.destroy(healed)
	w.awaitMembers(nodes)
	w.must(w.cl.SetSelfHealing(w.t.Context(),
		client.SelfHealingChange{Delay: 40 * time.Second, MaxPerDay: 5, Suspend: 24 * time.Hour}))
}

// loseNode accepts the loss of a member that has the only replica of some archived items. It then restores
// those items into another bucket, and writes loss.json.
func (w *writer) loseNode() {
	w.t.Helper()
	ctx := w.t.Context()
	w.join(lost)
	w.must(nil, w.cl.SetArchiving(ctx, true))
	w.create(client.Bucket{Name: "lossy", N: 1})
	var facts struct {
		Accepted   time.Time
		Session    string
		Kept, Lost []string
	}
	session := w.cl.NewSession()
	for i := 0; len(facts.Kept) < 2 || len(facts.Lost) < 2; i++ {
		key := fmt.Sprint("item ", i)
		w.put("lossy", key, "", "value", client.InSession(session))
		if owners, _ := w.c.Owners("lossy", []byte(key)); owners[0] == lost {
			facts.Lost = append(facts.Lost, key)
		} else {
			facts.Kept = append(facts.Kept, key)
		}
	}
	w.awaitArchive()
	w.destroy(lost)
	w.apply(client.RingChange{Kind: client.RemoveNode, Node: nodeName(lost)})
	loss, err := w.cl.AcceptLoss(ctx, []string{nodeName(lost)}, false)
	w.must(nil, err)
	w.awaitMembers(nodes)
	w.awaitArchive()
	w.must(w.cl.RestoreBucket(ctx,
		client.RestoreRequest{Bucket: "lossy", To: "recovered", At: loss.Time.Truncate(time.Second), Apply: true}))
	w.awaitRecord("node/restored", "", 0, 1, 2, 3)

	facts.Accepted, facts.Session = loss.Time, session.Token()
	text, err := json.Marshal(facts)
	w.must(nil, errors.Join(err, os.WriteFile(filepath.Join(w.dir, "loss.json"), text, 0o600)))
}

// moreBuckets creates a bucket that has reached its quota, and the bucket for raiseW.
func (w *writer) moreBuckets() {
	w.t.Helper()
	w.create(client.Bucket{Name: "raised", R: client.Quorum, W: client.One})
	const quota = 100
	w.create(client.Bucket{Name: "full", MaxBytes: quota})
	w.put("full", "filler", "", strings.Repeat("x", quota))
}

// discardValues writes items that expire, and makes every replica discard their values. These items are not
// in items.json, because a read replaces a linearizable one with a tombstone.
func (w *writer) discardValues() {
	w.t.Helper()
	const value = "discarded"
	w.create(client.Bucket{Name: "expired"})
	w.create(client.Bucket{Name: "expired-linear", Conflict: client.ConflictLinearizable})
	ttl := client.TTL(10 * time.Minute)
	w.put("expired", "alone", "", value, ttl, client.W(client.All))
	w.put("expired", "with a sibling", "", "kept", client.W(client.All))
	w.put("expired", "with a sibling", "", value, ttl, client.W(client.All))
	w.put("expired-linear", "alone", "", value, ttl)
	w.awaitArchive()

	// A node discards a value whose purge is more than four repair intervals (40 minutes) late. The items
	// with a TTL of one hour must not expire yet.
	now := written.Add(55*time.Minute + 15*time.Second)
	// The full backup needs one watermark round, but a second one would purge these items and all tombstones.
	// The window therefore opens only after repeatFullBackup has requested the backup.
	window, err := config.ParseWindow(
		now.Add(time.Minute).Local().Format("15:04") + "-" + now.Add(time.Hour).Local().Format("15:04"))
	w.must(nil, err)
	for i := range nodes {
		w.c.Stop(i)
		w.c.Configure(i, func(o *config.Config) { o.RepairWindow = window })
	}
	for i := range nodes {
		setClockOffset(w.c, i, time.Until(now))
	}
	for i := range nodes {
		w.c.Start(i)
	}
	w.c.WaitReady()
	w.cl = w.c.Client() // the earlier client creates request IDs from the time before the jump
	const items, replicas = 3, 3
	w.c.Eventually("all replicas have discarded the values", func() bool {
		var discarded uint64
		for i := range nodes {
			discarded += w.c.Node(i).Store().Purger().DiscardedBytes()
		}
		return discarded == uint64(items*replicas*len(value))
	})
	w.awaitRecord("node/disk-growth", "", 0, 1, 2, 3)
}

// repeatFullBackup takes a full backup of all writes so far. The first one preceded most of them, because
// loseNode enabled archiving.
func (w *writer) repeatFullBackup() {
	w.t.Helper()
	requested, err := w.cl.StartFullBackup(w.t.Context())
	w.must(nil, err)
	w.c.EventuallyWithin(3*time.Minute, "the full backup is done", func() bool {
		a, err := w.cl.DescribeArchive(w.t.Context())
		return err == nil && a.FullBackup != nil && a.FullBackup.Done && !a.FullBackup.Requested.Before(requested)
	})
	for i := range nodes {
		w.c.Configure(i, func(o *config.Config) { o.RepairInterval = 0 }) // a restart must not begin another round
	}
}

// overflow writes items for the node that is away, until the second node has an overflow hint. That node may
// have coordinated too few of the writes of miss.
func (w *writer) overflow() {
	w.t.Helper()
	const second = 1
	var i int
	w.c.Eventually("the second node has an overflow hint", func() bool {
		i++
		key := fmt.Sprint("overflow ", i)
		if owners, _ := w.c.Owners("default", []byte(key)); slices.Contains(owners, second) && slices.Contains(owners, away) {
			w.put("default", key, "", "written while a node was away")
		}
		return len(w.c.Node(second).Store().HintStore().Overflows()) > 0
	})
}

// raiseW raises a bucket's W while a node is away, and waits until the other nodes have recorded that.
func (w *writer) raiseW() {
	w.t.Helper()
	w.awaitDown(away)
	w.must(w.cl.AlterBucket(w.t.Context(), "raised", client.BucketChange{W: client.Quorum}))
	w.awaitRecord("healing/former-w", "bucket", 0, 1, 2)
}

func (w *writer) must(_ any, err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *writer) create(b client.Bucket) {
	w.t.Helper()
	_, _, err := w.cl.CreateBucket(w.t.Context(), b)
	w.must(nil, err)
}

// join starts a spare and makes it a member.
func (w *writer) join(spare int) {
	w.t.Helper()
	w.c.Start(spare)
	w.apply(client.RingChange{Kind: client.AddNode, Node: nodeName(spare)})
	w.awaitMembers(nodes + 1)
	w.c.WaitReady()
}

// destroy stops a member and deletes its directory.
func (w *writer) destroy(member int) {
	w.t.Helper()
	w.c.Stop(member)
	w.must(nil, os.RemoveAll(filepath.Join(w.dir, nodeName(member))))
	w.awaitDown(member)
}

// apply begins a topology change. It retries until gossip has told the cluster about the change's node.
func (w *writer) apply(change client.RingChange) {
	w.t.Helper()
	w.c.Eventually("the change is staged", func() bool {
		_, err := w.cl.StageChanges(w.t.Context(), client.Staging{Changes: []client.RingChange{change}})
		return err == nil
	})
	_, _, err := w.cl.ApplyChanges(w.t.Context(), "")
	w.must(nil, err)
}

func (w *writer) awaitMembers(want int) {
	w.t.Helper()
	for i := range nodes {
		w.c.Eventually(fmt.Sprint("the ring has ", want, " members"), func() bool {
			e := w.c.Node(i).Epoch()
			return !e.Joint() && len(e.Base.Members()) == want
		})
	}
}

func (w *writer) awaitDown(member int) {
	w.t.Helper()
	for observer := range nodes {
		w.c.Eventually(nodeName(member)+" is down", func() bool {
			up := []pb.Liveness{pb.Liveness_LIVENESS_ALIVE, pb.Liveness_LIVENESS_SUSPECT}
			return observer == member || !slices.Contains(up, w.c.Liveness(member, observer))
		})
	}
}

// awaitRecord waits until each of the given nodes has stored a document that contains text.
func (w *writer) awaitRecord(name, text string, on ...int) {
	w.t.Helper()
	for _, i := range on {
		w.c.Eventually(nodeName(i)+" has stored "+name, func() bool {
			record, err := w.c.Node(i).Store().Meta(name)
			return err == nil && record != nil && bytes.Contains(record, []byte(text))
		})
	}
}
