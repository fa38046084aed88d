package backup

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"io"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/fake/metadatatest"
)

// hlcAt returns the segment boundary at the given second.
func hlcAt(second int64) causal.HLC { return causal.NewHLC(second*1000+500, 0).Boundary() }

// outage is a cluster of twelve nodes with backups since second 100, as the leader of one partition sees it. It
// implements Status, and Rounds whose partial rounds succeed.
type outage struct {
	Rounds
	Status
	t    *testing.T
	doc  *peerpb.ClusterDocument
	full *fullBackupRunner

	part                       antientropy.GroupPartition
	owners, fallbacks, distant []ring.NodeID // the distant nodes take no part in the partition's rounds
	silent                     []ring.NodeID
	assignedEpoch              uint64
	numRounds                  int
}

const ownersLowWatermark = 50 // the second that a partial round reports

func newOutage(t *testing.T) *outage {
	fs, clock := vfs.NewMem(), causal.NewClock(time.Now, time.Second, 0)
	if err := fs.MkdirAll("spool", 0o700); err != nil {
		t.Fatal(err)
	}
	store, err := storage.Open(storage.Options{Dir: "data", FS: fs, CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	store.UseClock(clock)
	o := &outage{t: t, part: antientropy.GroupPartition{Group: 3}, doc: &peerpb.ClusterDocument{
		Name: "test", ClusterId: []byte("0123456789abcdef"), Nodes: map[string]*peerpb.NodeAttributes{},
		Buckets:   map[string]*peerpb.BucketEntry{},
		Archiving: &peerpb.Archiving{On: true, ChangedHlc: uint64(hlcAt(100)), FromHlc: uint64(hlcAt(100))},
	}}
	in := ring.PlanInput{Partitions: 16, Replicas: 5, Version: 1}
	for i := range byte(12) {
		a := metadata.NodeAttributes{ID: testNodeID(i + 1), Generation: 1, FeatureLevel: metadata.CurrentFeatureLevel}
		a.Name = a.ID.String()
		o.doc.Nodes[hex.EncodeToString(a.ID[:])] = a.Proto()
		in.Members, o.distant = append(in.Members, ring.Member{ID: a.ID, Weight: 1}), append(o.distant, a.ID)
	}
	layout, err := ring.Plan(in)
	if err != nil {
		t.Fatal(err)
	}
	epoch := ring.Genesis(layout)
	guardians := epoch.Guardians(0, 3)
	o.owners, o.fallbacks = guardians[:3], guardians[3:]
	o.distant = slices.DeleteFunc(o.distant, func(id ring.NodeID) bool { return slices.Contains(guardians, id) })
	o.silent = o.owners[1:2]
	o.full = New(Options{
		Config: Config{FullBackupInterval: time.Hour}, Self: o.owners[0], Store: store, Rounds: o, Now: time.Now,
		FS: fs, Clock: clock, Members: liveMembers{}, Status: o,
		Log: slog.New(slog.DiscardHandler), FormerWs: func([]ring.NodeID) map[uint64][]int { return nil },
	}).fullBackups
	o.full.provisional.load()
	o.setEpoch(epoch)
	return o
}

// publish makes the changes of o.doc visible.
func (o *outage) publish() {
	o.t.Helper()
	doc, err := proto.Marshal(o.doc)
	if err == nil {
		err = o.full.opts.Store.SetMeta("cluster/document", doc)
	}
	if err == nil {
		o.full.opts.Metadata, err = metadata.New(metadata.Options{
			ID: o.owners[0], Cluster: "test", Store: o.full.opts.Store, Rand: rand.Reader,
			Clock: metadatatest.Clock{}, Peers: metadatatest.OfflinePeers{},
		})
	}
	if err != nil {
		o.t.Fatal(err)
	}
	o.t.Cleanup(o.full.opts.Metadata.Close)
}

func (o *outage) snapshot() *metadata.Snapshot { return o.full.opts.Metadata.Snapshot() }

func (o *outage) setEpoch(e *ring.Epoch) {
	o.doc.Epochs = map[uint64][]byte{e.Number: ring.AppendEpoch(nil, e)}
	o.publish()
}

// changeRing completes a rebalance that moves nothing, and that may split the partitions.
func (o *outage) changeRing(numPartitions int) {
	e := o.snapshot().Epoch
	next, err := ring.Plan(ring.PlanInput{Members: e.Base.Members(), Partitions: 16, Replicas: 5, Version: 2, Previous: e.Base})
	if numPartitions != e.Partitions() {
		next, err = ring.Split(e.Base, numPartitions, 2)
	}
	if err == nil {
		e, err = e.Begin(next)
	}
	if err == nil {
		e, err = e.Commit()
	}
	if err != nil {
		o.t.Fatal(err)
	}
	o.setEpoch(e)
}

func (o *outage) requestBackup(at causal.HLC) {
	o.doc.Archiving.FullBackupHlc = uint64(at)
	o.publish()
}

func (o *outage) addBucket(name string, n, w uint32, conflict pb.ConflictPolicy) *peerpb.BucketEntry {
	level := &pb.Consistency{Kind: &pb.Consistency_Replicas{Replicas: w}}
	if conflict == pb.ConflictPolicy_CONFLICT_POLICY_LINEAR {
		level.Kind = &pb.Consistency_Level{Level: pb.Level_LEVEL_QUORUM}
	}
	e := &peerpb.BucketEntry{Generation: 1, Bucket: &pb.Bucket{
		Name: name, Id: metadata.BucketID(name, 1), N: n, R: level, W: level, Conflict: conflict,
		Durability: pb.Durability_DURABILITY_SYNC, CreatedHlc: 1, AlteredHlc: 1,
	}}
	o.doc.Buckets[name] = e
	o.publish()
	return e
}

func (o *outage) addPlainBucket(name string, w uint32) *peerpb.BucketEntry {
	return o.addBucket(name, 3, w, pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS)
}

func (o *outage) setWatermarks(low, gcThreshold causal.HLC) {
	marks := []storage.Watermarks{{Group: 3, LowWatermark: low, GCThreshold: gcThreshold}}
	if err := o.full.opts.Store.WatermarkStore().Set(o.t.Context(), 4, marks); err != nil {
		o.t.Fatal(err)
	}
}

func (o *outage) ClockConfirmed() bool { return true }

func (o *outage) LedPartitions() []antientropy.GroupPartition {
	return []antientropy.GroupPartition{o.part}
}

func (o *outage) MayBeUp(id ring.NodeID) bool { return !slices.Contains(o.silent, id) }

func (o *outage) Assignment() antientropy.RoundAssignment {
	return antientropy.RoundAssignment{Epoch: o.assignedEpoch, Partitions: []antientropy.RoundParticipants{
		{GroupPartition: o.part, Owners: o.owners, Coordinators: slices.Concat(o.owners, o.fallbacks)},
	}}
}

func (o *outage) RunPartialRound(context.Context, antientropy.RoundAssignment, []ring.NodeID, causal.HLC) antientropy.PartialRound {
	o.numRounds++
	return antientropy.PartialRound{
		Closed: hlcAt(200), Synchronized: map[antientropy.GroupPartition]causal.HLC{o.part: hlcAt(ownersLowWatermark)},
	}
}

// prepare returns the partition's provisional backup after the delay for a restart has passed, or nil.
func (o *outage) prepare() *provisionalBackup {
	v := &o.full.provisional
	v.nextRound = time.Now().Add(-time.Second)
	v.prepare(o.t.Context(), o.Assignment(), hlcAt(100))
	return v.ready(o.part)
}

func TestProvisionalBackupNeedsASilentParticipantAndAMajority(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*outage)
		want   bool
	}{
		"five of twelve silent":  {func(o *outage) { o.silent = slices.Concat(o.silent, o.distant[:4]) }, true},
		"six of twelve silent":   {func(o *outage) { o.silent = slices.Concat(o.silent, o.distant[:5]) }, false},
		"no participant silent":  {func(o *outage) { o.silent = o.distant[:1] }, false},
		"ring of the assignment": {func(o *outage) { o.changeRing(16); o.assignedEpoch = o.snapshot().Epoch.Number }, true},
		"newer ring":             {func(o *outage) { o.changeRing(16) }, false},
	} {
		o := newOutage(t)
		o.addPlainBucket("b", 2)
		tc.change(o)
		if o.prepare(); (len(o.full.provisional.synchronized) > 0) != tc.want {
			t.Errorf("%s: the synchronized backups are %v; want one: %t", name, o.full.provisional.synchronized, tc.want)
		}
	}
}

func TestProvisionalBackupOmitsBucketsWhoseOnlyCopiesMayBeSilent(t *testing.T) {
	for _, tc := range []struct {
		numOwners, numFallbacks int // that are silent
		want                    []string
	}{
		{1, 0, []string{"w1"}},
		{1, 1, []string{"w1", "w2"}},
		{2, 0, []string{"linear", "restored", "w1", "w2"}},
	} {
		o := newOutage(t)
		o.silent = slices.Concat(o.owners[1:1+tc.numOwners], o.fallbacks[:tc.numFallbacks])
		o.addPlainBucket("restored", 3).Restore = &peerpb.Restore{BegunHlc: 2, Done: true}
		o.addPlainBucket("w1", 1)
		o.addPlainBucket("w2", 2)
		o.addPlainBucket("w3", 3)
		o.addBucket("linear", 3, 2, pb.ConflictPolicy_CONFLICT_POLICY_LINEAR)
		o.addBucket("other-group", 5, 1, pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS)
		var got []string
		for _, id := range o.prepare().Omitted {
			b, _ := o.snapshot().BucketByID(id)
			got = append(got, b.Name)
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%d owners and %d fallbacks are silent: the backup omits %q, want %q", tc.numOwners, tc.numFallbacks, got, tc.want)
		}
	}
}

func TestProvisionalBackupBecomesOutdated(t *testing.T) {
	for name, tc := range map[string]struct {
		change                  func(*outage)
		wantReady, wantFinished bool
	}{
		"earlier request": {func(o *outage) { o.requestBackup(hlcAt(150)) }, true, true},
		"later request":   {func(o *outage) { o.requestBackup(hlcAt(250)) }, false, false},
		"ring change":     {func(o *outage) { o.changeRing(16) }, false, true},
		"split":           {func(o *outage) { o.changeRing(32) }, false, false},
	} {
		o := newOutage(t)
		o.addPlainBucket("b", 2)
		v := &o.full.provisional
		v.written[o.part] = o.prepare()
		tc.change(o)
		if ready, finished := v.ready(o.part) != nil, v.finished(o.part) != nil; ready != tc.wantReady || finished != tc.wantFinished {
			t.Errorf("%s: the backup may be written: %t, want %t; it counts as finished: %t, want %t",
				name, ready, tc.wantReady, finished, tc.wantFinished)
		}
	}
}

func TestProvisionalBackupIsUnfinishedWhileItOmitsABucket(t *testing.T) {
	o := newOutage(t)
	o.addPlainBucket("b", 2)
	weak := o.addPlainBucket("weak", 1)
	v := &o.full.provisional
	if v.written[o.part] = o.prepare(); v.finished(o.part) != nil {
		t.Error("a backup that omits a bucket counts as finished")
	}
	weak.Dropped, weak.DroppedHlc = true, 2
	if o.publish(); v.finished(o.part) == nil {
		t.Error("the backup still waits for a dropped bucket")
	}
}

// An object has one list of buckets, and one time in its name.
func TestOnlyEquivalentProvisionalBackupsShareAnObject(t *testing.T) {
	o := newOutage(t)
	o.addPlainBucket("b", 2)
	first, waiting := o.prepare(), o.Assignment()
	for i, vary := range []func(*provisionalBackup){
		func(*provisionalBackup) {},
		func(b *provisionalBackup) { b.Group = 5 },
		func(b *provisionalBackup) { b.From = hlcAt(150) },
		func(b *provisionalBackup) { b.Omitted = []uint64{7} },
	} {
		b := new(*first)
		b.Partition = i + 1
		vary(b)
		o.full.provisional.synchronized[b.GroupPartition] = b
		waiting.Partitions = append(waiting.Partitions, antientropy.RoundParticipants{GroupPartition: b.GroupPartition})
	}
	due, _ := o.full.provisional.nextBatch(waiting, func(antientropy.GroupPartition) bool { return false })
	if want := []antientropy.GroupPartition{o.part, {Group: 3, Partition: 1}}; !slices.Equal(due, want) {
		t.Errorf("the object gets %v, want %v", due, want)
	}
}

// A restore does without the log before a provisional backup, so the backup must follow every gap in the log.
func TestProvisionalBackupFollowsTheLastGap(t *testing.T) {
	for name, tc := range map[string]struct {
		isDisabled, isBackedUp                        bool
		requested, handled, minWatermark, overflowEnd causal.HLC
		want                                          causal.HLC // zero if no partition waits
	}{
		"first backup":        {want: hlcAt(100)},
		"overflow":            {overflowEnd: hlcAt(120), want: hlcAt(120)},
		"request":             {requested: hlcAt(110), handled: hlcAt(110), minWatermark: hlcAt(130), want: hlcAt(130)},
		"request not handled": {requested: hlcAt(140), handled: hlcAt(110), minWatermark: hlcAt(130)},
		"backups disabled":    {isDisabled: true},
		"periodic backup":     {isBackedUp: true},
	} {
		o := newOutage(t)
		o.doc.Archiving.On, o.full.archiver.spoolOverflowEnd = !tc.isDisabled, tc.overflowEnd
		o.requestBackup(tc.requested)
		records := backupRecords{}
		if tc.isBackedUp {
			records[o.part] = backupRecord{lowWatermark: hlcAt(101), end: hlcAt(102), numPartitions: 16}
		}
		waiting, got := o.full.awaitingWatermark(records, tc.handled, tc.minWatermark)
		if len(waiting.Partitions) == 0 {
			got = 0
		}
		if got != tc.want {
			t.Errorf("%s: the partition waits for a backup after %v, want %v", name, got, tc.want)
		}
	}
}

// The parts of a partition's backup are all ordinary, or all belong to the same partial round.
func TestBackupResumesOnlyItsOwnParts(t *testing.T) {
	o := newOutage(t)
	kinds := []*provisionalBackup{nil, {From: hlcAt(200)}, {From: hlcAt(300)}}
	for _, lowWatermark := range []causal.HLC{hlcAt(50), hlcAt(150)} {
		for i, begun := range kinds {
			o.full.unfinished = map[antientropy.GroupPartition]partitionBackup{o.part: {
				cursor: partitionCursor{numCopied: 1}, updatedAt: time.Now(), provisional: begun,
				record: backupRecord{lowWatermark: lowWatermark, numPartitions: 16},
			}}
			for j, next := range kinds {
				want := i == j && (next != nil || lowWatermark > hlcAt(100)) // an ordinary backup must reach the log
				if got := o.full.resume(o.part, o.snapshot(), next).cursor.numCopied > 0; got != want {
					t.Errorf("backup %d resumes backup %d at the low watermark %v: %t, want %t", j, i, lowWatermark, got, want)
				}
			}
		}
	}
}

// A restore replays the log from the backup's low watermark. Up to that time, another owner may have purged the
// tombstones of the values in the log. After it, the backup must have all tombstones.
func TestProvisionalBackupHasTheTombstonesAfterItsLowWatermark(t *testing.T) {
	for name, tc := range map[string]struct {
		change  func(*outage)
		wantErr bool
	}{
		"unchanged":   {func(*outage) {}, false},
		"purged":      {func(o *outage) { o.setWatermarks(hlcAt(10), hlcAt(ownersLowWatermark+1)) }, true},
		"ring change": {func(o *outage) { o.changeRing(16) }, true},
	} {
		o := newOutage(t)
		id := o.addPlainBucket("b", 2).GetBucket().GetId()
		o.setWatermarks(hlcAt(10), hlcAt(5))
		backup := o.full.resume(o.part, o.snapshot(), o.prepare())
		tc.change(o)
		w, err := newFullBackupWriter(o.full.opts.Store, io.Discard, []uint64{id})
		if err != nil {
			t.Fatal(err)
		}
		if err := o.full.copyPartition(t.Context(), w, o.snapshot(), o.part, &backup); (err != nil) != tc.wantErr {
			t.Errorf("%s: the copy returned %v; want an error: %t", name, err, tc.wantErr)
		}
		if got, want := w.header.Ranges[0].LowWatermark, hlcAt(ownersLowWatermark); got != want {
			t.Errorf("%s: the backup has the low watermark %v, want the owners' highest, %v", name, got, want)
		}
	}
}

// A copy fails if the replica may have lost data, so the round before it proves nothing about the next copy.
func TestFailedProvisionalBackupNeedsAnotherRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOutage(t)
		o.addPlainBucket("b", 2)
		o.setWatermarks(hlcAt(10), hlcAt(ownersLowWatermark+1))
		o.full.archiver.started, o.full.archiver.lastUploadTime = true, time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), fullBackupRetryDelay/2)
		defer cancel()
		o.full.run(ctx)
		if o.numRounds != 2 {
			t.Errorf("got %d partial rounds, want one before the failed copy and one after it", o.numRounds)
		}
	})
}
