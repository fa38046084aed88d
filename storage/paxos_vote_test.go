package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/test/long"
)

// ballot returns a ballot issued ms milliseconds after the fake clock's start time.
func ballot(ms int64, actor uint64) causal.Ballot {
	return causal.Ballot{Number: uint64(causal.NewHLC(testStartMillis+ms, 0)), Actor: actor}
}

// proposedState returns the state that proposes value at ballot b. Different values get different dots.
func proposedState(b causal.Ballot, value string) causal.State {
	dot := causal.Dot{Actor: causal.Actor(len(value) + 1), HLC: causal.HLC(b.Number)}
	for _, c := range []byte(value) {
		dot.Actor = dot.Actor*31 + causal.Actor(c)
	}
	return causal.State{Versions: []causal.Version{{Dot: dot, Value: []byte(value),
		Paxos: &causal.PaxosMeta{Ballot: b}}}}
}

func (s *testStore) vote(t testing.TB, k Key, m register.Message[causal.State]) register.Reply[causal.State] {
	t.Helper()
	a, c, err := s.Acceptor().StartVote(context.Background(), VoteRequest{Key: k, Group: 3, Message: m})
	if err == nil {
		err = c.Wait(context.Background())
	}
	if err != nil {
		t.Fatalf("vote: %v", err)
	}
	return a
}

func (s *testStore) queryRegister(t testing.TB, k Key) register.Reply[causal.State] {
	t.Helper()
	return s.vote(t, k, register.Message[causal.State]{Kind: register.Query})
}

func (s *testStore) prepare(t testing.TB, k Key, b causal.Ballot) bool {
	t.Helper()
	return s.vote(t, k, register.Message[causal.State]{Kind: register.Prepare, Ballot: b}).Granted
}

func (s *testStore) accept(t testing.TB, k Key, b causal.Ballot, value string) bool {
	t.Helper()
	return s.vote(t, k, register.Message[causal.State]{Kind: register.Accept, Ballot: b,
		Value: proposedState(b, value)}).Granted
}

// mergeAtBallot merges a value at ballot b without a Paxos round, as repair does.
func (s *testStore) mergeAtBallot(t testing.TB, k Key, b causal.Ballot, value string) {
	t.Helper()
	s.merge(t, MergeRequest{Key: k, Policy: causal.Linear, Group: 3, State: proposedState(b, value)})
}

// wantRegister checks the Paxos acceptor state of k, including its StoredWithoutVote flag.
func (s *testStore) wantRegister(
	t testing.TB, k Key, promised, accepted causal.Ballot, withoutVote bool, value string,
) {
	t.Helper()
	a := s.queryRegister(t, k)
	if a.Promised != promised || a.Accepted != accepted || a.StoredWithoutVote != withoutVote ||
		joinedValues(a.Value) != value {
		t.Fatalf("promised %v, accepted %v, stored without vote %t, %q; want %v, %v, %t, %q", a.Promised, a.Accepted,
			a.StoredWithoutVote,
			joinedValues(a.Value), promised, accepted, withoutVote, value)
	}
}

// countStoredPromises returns the number of promises on disk, and fails if the in-memory counts
// disagree.
func (s *testStore) countStoredPromises(t testing.TB) (n int) {
	t.Helper()
	must(t, s.engine.forEachRecord([]byte{promisePrefix}, []byte{promisePrefix + 1},
		func([]byte, []byte) (bool, error) {
			n++
			return true, nil
		}))
	counted := 0
	for i := range s.promises.filterCounts {
		counted += int(s.promises.filterCounts[i].Load())
	}
	if counted != n {
		t.Fatalf("%d promises are stored and %d counted", n, counted)
	}
	return n
}

// Acceptor state survives an immediate power loss. This covers accepted values, and promises for
// both absent and existing items.
func TestVotesSurviveCrash(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	absent, written, learned := testKey("never", ""), testKey("written", ""), testKey("learned", "")
	if !s.prepare(t, absent, ballot(5, 2)) || !s.accept(t, written, ballot(3, 1), "x") ||
		!s.prepare(t, written, ballot(6, 1)) {
		t.Fatal("refused")
	}
	s.mergeAtBallot(t, learned, ballot(4, 1), "y") // unsynced; the query below must sync before it replies
	s.queryRegister(t, learned)
	before := s.LogPosition().Acknowledged()
	check := func(t *testing.T, s *testStore) {
		s.wantRegister(t, absent, ballot(5, 2), causal.Ballot{}, false, "")
		s.wantRegister(t, written, ballot(6, 1), ballot(3, 1), false, "x")
		s.wantRegister(t, learned, ballot(4, 1).Next(), ballot(4, 1), false, "y")
		for _, lower := range []causal.Ballot{ballot(4, 9), ballot(5, 1)} {
			if s.prepare(t, absent, lower) || s.accept(t, absent, lower, "z") || s.accept(t, written, lower, "z") {
				t.Fatalf("%v was granted below a promise", lower)
			}
		}
		if n := s.countStoredPromises(t); n != 2 {
			t.Fatalf("%d promises are stored", n)
		}
	}
	check(t, s)
	checkAfterCrash(t, fs, check)
	if s.prepare(t, absent, ballot(7, 1)); s.LogPosition().Acknowledged() <= before {
		t.Error("a promise did not advance the log position")
	}
	mustClose(t, s)
	s = openTestStore(t, fs)
	if s.prepare(t, absent, ballot(6, 1)) || !s.accept(t, absent, ballot(7, 1), "z") {
		t.Error("the promise is not kept over a restart")
	}
}

// The state behind each kind of acceptor reply is durable before the reply can be sent.
func TestAcceptorReplyIsDurable(t *testing.T) {
	k, b := testKey("a", ""), ballot(5, 1)
	for name, c := range map[string]struct {
		merged bool // first merge the value without syncing
		kind   register.MessageKind
		want   register.Register[causal.State]
	}{
		"prepare": {kind: register.Prepare, want: register.Register[causal.State]{Promised: b}},
		"accept":  {kind: register.Accept, want: register.Register[causal.State]{Promised: b.Next(), Accepted: b}},
		"accept again": {merged: true, kind: register.Accept,
			want: register.Register[causal.State]{Promised: b.Next(), Accepted: b}},
		"query": {merged: true, kind: register.Query,
			want: register.Register[causal.State]{Promised: b.Next(), Accepted: b}},
		"refuse": {merged: true, kind: register.Prepare,
			want: register.Register[causal.State]{Promised: b.Next(), Accepted: b}},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewCrashableMem()
			s := openTestStore(t, fs)
			if c.merged {
				s.mergeAtBallot(t, k, b, "x")
			}
			m := register.Message[causal.State]{Kind: c.kind, Ballot: b}
			if c.kind == register.Accept {
				m.Value = proposedState(b, "x")
			}
			s.vote(t, k, m)
			checkAfterCrash(t, fs, func(t *testing.T, s *testStore) {
				value := ""
				if !c.want.Accepted.IsZero() {
					value = "x"
				}
				s.wantRegister(t, k, c.want.Promised, c.want.Accepted, false, value)
			})
		})
	}
}

// A promise does not create an item: it adds no record, leaf entry or scan result.
func TestPromiseCreatesNoItem(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	s.prepare(t, k, ballot(5, 1))
	if s.MerkleTrees().HasItems([]uint64{k.Bucket}, 0, LeafCount-1) {
		t.Error("a promise is counted in a leaf")
	}
	if items, _, err := s.Range(context.Background(), RangeRequest{Bucket: k.Bucket}); err != nil || len(items) != 0 {
		t.Errorf("a scan shows %v, %v", items, err)
	}
	if b, err := s.engine.read(AppendKey(nil, k)); b != nil || err != nil {
		t.Errorf("there is a record: %x, %v", b, err)
	}
	// Accepting a value implies a promise, so the separate promise record is deleted.
	if !s.accept(t, k, ballot(5, 1), "x") || !s.accept(t, k, ballot(5, 1).Next(), "y") ||
		s.countStoredPromises(t) != 0 {
		t.Error("an accept failed or left a separate promise record")
	}
	s.prepare(t, k, ballot(9, 1))
	must(t, s.DropBucket(context.Background(), k.Bucket))
	if s.countStoredPromises(t) != 0 {
		t.Error("a promise of a dropped bucket is left")
	}
}

// A repaired value below the promised ballot is stored, so that the owners converge, but it is not
// a vote and does not change the promise.
func TestMergeBelowAPromise(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	prepared, overtaken := testKey("asked", ""), testKey("overtaken", "")
	s.prepare(t, prepared, ballot(5, 1))
	s.mergeAtBallot(t, prepared, ballot(4, 1), "x")
	// Accepting ballot (3, 1) also promises its Next ballot. That promise must remain when a merge
	// replaces the record with ballot (3, 2), which lies between the two.
	s.accept(t, overtaken, ballot(3, 1), "x")
	s.mergeAtBallot(t, overtaken, ballot(3, 2), "y")
	for range 2 {
		s.wantRegister(t, prepared, ballot(5, 1), ballot(4, 1), true, "x")
		s.wantRegister(t, overtaken, ballot(3, 1).Next(), ballot(3, 2), true, "y")
		wantValues(t, s.get(t, overtaken), "y")
		s.checkMerkleLeaves(t)
		s.wantCleanRecount(t, 0)
		if _, err := s.Get(context.Background(), prepared); err != nil || len(s.Quarantine().TakeCorruptKeys()) != 0 {
			t.Fatalf("a version stored without a vote is treated as corrupt: %v", err)
		}
		mustClose(t, s)
		s = openTestStore(t, fs)
	}
	// An older ballot changes nothing. A ballot above the promise counts as a vote.
	s.mergeAtBallot(t, prepared, ballot(3, 1), "old")
	s.wantRegister(t, prepared, ballot(5, 1), ballot(4, 1), true, "x")
	s.mergeAtBallot(t, prepared, ballot(6, 1), "z")
	s.wantRegister(t, prepared, ballot(6, 1).Next(), ballot(6, 1), false, "z")
	if !s.accept(t, overtaken, ballot(4, 1), "z") || s.countStoredPromises(t) != 0 {
		t.Error("an accept over a version stored without a vote failed or left a promise")
	}
}

// Anti-entropy treats owners with the same version as equal, regardless of their promises and
// votes.
func TestMerkleHashIgnoresVotes(t *testing.T) {
	a, b := openTestStore(t, vfs.NewMem()), openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	a.accept(t, k, ballot(4, 1), "x")
	b.prepare(t, k, ballot(7, 1))
	b.mergeAtBallot(t, k, ballot(4, 1), "x")
	leaf := LeafOf(k.Token)
	ofA, ofB := a.MerkleTrees().Leaves(nil, []uint64{k.Bucket}, leaf, leaf), b.MerkleTrees().Leaves(nil,
		[]uint64{k.Bucket}, leaf, leaf)
	if !b.queryRegister(t, k).StoredWithoutVote || a.get(t, k).Digest() != b.get(t, k).Digest() || !slices.Equal(ofA, ofB) ||
		ofA[0].Items != 1 {
		t.Errorf("they differ: %v, %v", ofA, ofB)
	}
	b.mergeAtBallot(t, k, ballot(5, 1), "x")
	if ofB = b.MerkleTrees().Leaves(nil, []uint64{k.Bucket}, leaf, leaf); slices.Equal(ofA, ofB) {
		t.Error("different ballots have the same Merkle hash")
	}
}

// Ballots at or below the closed timestamp are rejected, so promises in that range are redundant
// and are purged.
func TestClosedTimestampPurgesPromises(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	ctx := context.Background()
	for i := range 3 * dropItemBatchSize {
		_, _, err := s.Acceptor().StartVote(ctx, VoteRequest{Key: testKey("many", string(rune('a'+i))),
			Message: register.Message[causal.State]{Kind: register.Prepare, Ballot: ballot(1, 1)}})
		must(t, err)
	}
	low, high := testKey("low", ""), testKey("high", "")
	s.prepare(t, low, ballot(5, 1))
	s.prepare(t, high, ballot(9, 1))
	must(t, s.WatermarkStore().CloseTimestamp(ctx, causal.HLC(ballot(7, 0).Number)))
	s.purge(t)
	if n := s.countStoredPromises(t); n != 1 {
		t.Fatalf("%d promises are stored, want one", n)
	}
	if s.prepare(t, low, ballot(7, 9)) || s.accept(t, low, ballot(7, 9), "x") {
		t.Error("a ballot at the closed timestamp was granted")
	}
	s.mergeAtBallot(t, low, ballot(6, 1), "x")
	// reported so that a coordinator with a slow clock can catch up
	closedTS := causal.Ballot{Number: ballot(7, 0).Number + 1}
	s.wantRegister(t, low, closedTS, ballot(6, 1), true, "x")
	s.wantRegister(t, high, ballot(9, 1), causal.Ballot{}, false, "")
	if !s.accept(t, low, ballot(8, 1), "y") {
		t.Error("a ballot above the closed timestamp was rejected")
	}
	// The GC threshold and the archive's cutoff have the same effect as the closed timestamp.
	level := causal.HLC(ballot(20, 0).Number)
	s.setWatermarks(t, high, level, level, false)
	if s.prepare(t, high, ballot(20, 0)) || !s.prepare(t, high, ballot(21, 0)) {
		t.Error("want only ballots above the GC threshold to be granted")
	}
}

// A tombstone is purged only when both its timestamp and its ballot are below the GC threshold.
// Afterward, the node still rejects the ballots that it promised to reject.
func TestPurgedRecordKeepsItsPromise(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	deleted := proposedState(ballot(1, 1), "")
	deleted.Versions[0].Tombstone, deleted.Versions[0].Value = true, nil
	accepted := ballot(time.Hour.Milliseconds()*2, 1) // accepted long after it was first proposed
	deleted.Versions[0].Paxos = &causal.PaxosMeta{Ballot: accepted}
	if !s.vote(t, k, register.Message[causal.State]{Kind: register.Accept, Ballot: accepted, Value: deleted}).Granted {
		t.Fatal("refused")
	}
	level := s.advanceClock(t, time.Hour)
	s.setWatermarks(t, k, level, level, false)
	if done := s.purge(t); done.RemovedItems != 0 {
		t.Fatalf("purged though its ballot is new: %+v", done)
	}
	level = s.advanceClock(t, 3*time.Hour)
	s.setWatermarks(t, k, level, level, false)
	if done := s.purge(t); done.RemovedItems != 1 {
		t.Fatalf("%+v", done)
	}
	if s.prepare(t, k, accepted) || s.prepare(t, k, accepted.Next()) ||
		!s.prepare(t, k, causal.Ballot{Number: uint64(level) + 1, Actor: 1}) {
		t.Error("purging the record lost its promise")
	}
}

// Promises below a closed timestamp are kept until that timestamp is durable.
func TestPromisesSurviveFailedCloseTimestamp(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	k := testKey("a", "")
	s.prepare(t, k, ballot(5, 1))
	canceledCtx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := s.WatermarkStore().CloseTimestamp(canceledCtx, causal.HLC(ballot(7, 0).Number)); err == nil {
		t.Fatal("CloseTimestamp succeeded with a canceled context")
	}
	if s.prepare(t, k, ballot(6, 1)) {
		t.Error("granted a ballot below a timestamp that peers may consider closed")
	}
	s.purge(t)
	s.queryRegister(t, k)
	checkAfterCrash(t, fs, func(t *testing.T, s *testStore) {
		s.wantRegister(t, k, ballot(5, 1), causal.Ballot{}, false, "")
	})
}

// A record that was stored without a vote is not corrupt: backups, anti-entropy, hints and
// corruption checks all treat it as a normal record.
func TestStoredWithoutVoteIsNotCorrupt(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	ctx := context.Background()
	must(t, s.BackupChangeLog().Start(ctx, s.clock.Latest()))
	k := testKey("a", "")
	s.prepare(t, k, ballot(5, 1))
	state := proposedState(ballot(4, 1), "x")
	s.merge(t, MergeRequest{Key: k, Policy: causal.Linear, Group: 3, State: state, SenderProcessID: s.ProcessID()})
	leaf, buckets := LeafOf(k.Token), []uint64{k.Bucket}
	items, _, damaged, err := s.MerkleTrees().LeafItems(ctx, buckets, leaf, leaf, nil, 10)
	if err != nil || damaged || len(items) != 1 {
		t.Errorf("compared: %v, %t, %v", items, damaged, err)
	}
	copied := 0
	_, err = s.BackupChangeLog().ForEachItemInLeaves(ctx, LeafRange{Bucket: k.Bucket, First: leaf, Last: leaf}, noDelay,
		func(_, encoded []byte) error {
			copied++
			if !bytes.Equal(encoded, causal.AppendState(nil, state)) {
				t.Errorf("copied: %x", encoded)
			}
			return nil
		})
	if err != nil || copied != 1 {
		t.Errorf("%d copied: %v", copied, err)
	}
	s.wantSegmentItems(t, s.finishSegment(t), map[string]string{"a": "x"})
	if isolated, err := s.Quarantine().AddCorruptRecord(ctx, AppendKey(nil, k)); isolated || err != nil {
		t.Errorf("quarantined: %t, %v", isolated, err)
	}
	must(t, s.HintStore().Add(ctx, k, testNodeID(1), 1))
	s.wantRegister(t, k, ballot(5, 1), ballot(4, 1), true, "x")
	if !s.mustAckHint(t, s.hints(t, testNodeID(1))[0], state.Digest(), false) {
		t.Error("the hint was not deleted")
	}
	s.wantRegister(t, k, ballot(5, 1), ballot(4, 1), true, "x")
	if done, err := s.DropRange(ctx, buckets, leaf, leaf, func() bool { return true }, noDelay); err != nil ||
		done.DroppedItems != 1 {
		t.Errorf("dropped: %+v, %v", done, err)
	}
	s.checkMerkleLeaves(t)
}

// The segment log attributes each accepted proposal to its coordinator's process. A SenderProcessID
// of zero means the local process.
func TestVotesAreArchived(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	must(t, s.BackupChangeLog().Start(context.Background(), s.clock.Latest()))
	s.finishSegment(t) // skip the first segment, which includes changes from all nodes
	for name, from := range map[string]uint64{"own": 0, "theirs": 9} {
		b := causal.Ballot{Number: uint64(s.clock.Peek()), Actor: 1}
		_, c, err := s.Acceptor().StartVote(context.Background(),
			VoteRequest{Key: testKey(name, ""), Group: 3, SenderProcessID: from,
				Message: register.Message[causal.State]{
					Kind: register.Accept, Ballot: b, Value: proposedState(b, "x"),
				}})
		must(t, errors.Join(err, c.Wait(context.Background())))
	}
	segment := s.finishSegment(t)
	s.wantSegmentItems(t, segment, map[string]string{"own": "x"})
	if got := s.segmentItems(t, segment, 9); len(got) != 1 || len(got["theirs"]) != 1 {
		t.Errorf("process 9 changed %v", got)
	}
}

// A log segment includes this process's proposals even if the local replica did not store them. It
// also includes a version that was accepted during the segment but has an earlier timestamp. Both
// hold even if the segment overflowed and must find its changes by scanning.
func TestProposalsAreArchived(t *testing.T) {
	for _, needsScan := range []bool{false, true} {
		s := openTestStore(t, vfs.NewMem())
		if needsScan {
			s.segments.maxEntries = 0
		}
		must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
		s.finishSegment(t)
		b := causal.Ballot{Number: uint64(s.clock.Peek()), Actor: 1}
		s.finishSegment(t)
		s.overwrite(t, testKey("other", ""), "y") // overflows the entry limit if that is zero
		s.vote(t, testKey("late", ""), register.Message[causal.State]{Kind: register.Accept, Ballot: b,
			Value: proposedState(b, "x")})
		s.BackupChangeLog().RecordState(testKey("elsewhere", ""), proposedState(b, "z"))
		segment := s.finishSegment(t)
		if segment.NeedsScan() != needsScan {
			t.Fatalf("NeedsScan = %v", segment.NeedsScan())
		}
		s.wantSegmentItems(t, segment, map[string]string{"other": "y", "late": "x", "elsewhere": "z"})
	}
}

// Among concurrent coordinators, the one with the highest ballot wins.
func TestConcurrentVotes(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	var all sync.WaitGroup
	for i := range int64(32) {
		all.Go(func() {
			b := ballot(i+1, 1)
			for _, m := range []register.Message[causal.State]{{Kind: register.Prepare, Ballot: b},
				{Kind: register.Accept, Ballot: b, Value: proposedState(b, "x")}} {
				_, c, err := s.Acceptor().StartVote(context.Background(), VoteRequest{Key: k, Group: 3, Message: m})
				if err = errors.Join(err, c.Wait(context.Background())); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Go(func() { s.purge(t) })
	all.Wait()
	s.wantRegister(t, k, ballot(32, 1).Next(), ballot(32, 1), false, "x")
	if s.countStoredPromises(t) != 0 {
		t.Error("a promise is left")
	}
}

func FuzzDecodePromise(f *testing.F) {
	k := promiseKey(AppendKey(nil, testKey("p", "s")))
	f.Add(appendPromise(nil, k, ballot(5, 1)))
	f.Add(appendPromise(nil, k, causal.Ballot{}))
	f.Add([]byte{promiseFormat})
	f.Fuzz(func(t *testing.T, value []byte) {
		value = withValidChecksum(k, value)
		b, err := decodePromise(k, value)
		if err != nil {
			return
		}
		if back := appendPromise(nil, k, b); b.IsZero() || !bytes.Equal(back, value) {
			t.Fatalf("%x is not the encoding of what it decodes to: %x", value, back)
		}
	})
}

// A merge can replace a version with one that has a lower ballot, if the sender has purged the
// former. The merged version must not count as a vote, and the node must keep its promise.
func TestRemotePurgeKeepsPromise(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	s.accept(t, k, ballot(9, 1), "gone")
	older := proposedState(ballot(8, 1), "x")
	older.Versions[0].Dot.HLC = causal.HLC(ballot(20, 0).Number)
	s.merge(t, MergeRequest{Key: k, Policy: causal.Linear, Group: 3, State: older.WithWatermarksFrom(causal.State{
		Floor: causal.HLC(ballot(10, 0).Number), PurgeLevel: causal.HLC(ballot(10, 0).Number),
	})})
	s.wantRegister(t, k, ballot(9, 1).Next(), ballot(8, 1), true, "x")
}

func wantExcludedFromQuorum(t *testing.T, s *testStore, k Key) {
	t.Helper()
	for _, m := range []register.Message[causal.State]{
		{Kind: register.Query}, {Kind: register.Prepare, Ballot: ballot(50, 1)}, {Kind: register.Accept,
			Ballot: ballot(50, 1), Value: proposedState(ballot(50, 1), "x")},
	} {
		_, _, err := s.Acceptor().StartVote(context.Background(), VoteRequest{Key: k, Group: 3, Message: m})
		if !errors.Is(err, ErrExcludedFromQuorum) || !errors.As(err, new(*ExcludedFromQuorumError)) {
			t.Fatalf("message %d: %v", m.Kind, err)
		}
	}
}

// A corrupt record may have held a promise for any ballot, so the item cannot vote until it is
// repaired. Afterward, the node rejects every ballot that could have been issued before the repair.
func TestCorruptItemIsExcludedFromQuorum(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	ctx := context.Background()
	k := testKey("a", "")
	s.accept(t, k, ballot(5, 1), "x")
	must(t, s.FaultInjector().InjectCorruption(ctx, k))
	wantExcludedFromQuorum(t, s, k)
	if n := s.quarantineCorrupt(t); n != 1 {
		t.Fatalf("%d records quarantined", n)
	}
	wantExcludedFromQuorum(t, s, k)
	s.mergeAtBallot(t, k, ballot(3, 1), "old")
	wantExcludedFromQuorum(t, s, k)
	repaired, err := s.Quarantine().Repair(ctx, RepairRequest{Key: k, Policy: causal.Linear,
		State: proposedState(ballot(4, 1), "y")})
	if err != nil || !repaired {
		t.Fatal(repaired, err)
	}
	mustClose(t, s)
	s = openTestStore(t, fs)
	if a := s.queryRegister(t, k); !a.StoredWithoutVote || a.Accepted != ballot(4, 1) || a.Promised.Compare(ballot(5, 1)) <= 0 {
		t.Fatalf("%+v", a)
	}
	if s.accept(t, k, ballot(4, 2), "z") || s.accept(t, k, ballot(5, 1), "z") {
		t.Error("the promise in the corrupt record was not honored")
	}
	if b := s.queryRegister(t, k).Promised.Next(); !s.accept(t, k, b, "z") {
		t.Error("the item can't be written any more")
	}
}

func TestRebuildingReplicaIsExcludedFromQuorum(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("a", "")
	s.setWatermarks(t, k, 0, 0, true)
	wantExcludedFromQuorum(t, s, k)
	s.mergeAtBallot(t, k, ballot(5, 1), "x")
	s.setWatermarks(t, k, 1, 0, false)
	if a := s.queryRegister(t, k); !a.StoredWithoutVote || a.Accepted != ballot(5, 1) {
		t.Fatalf("a merge into a rebuilding replica counts as a vote: %+v", a)
	}
}

// A node that lost its disk has lost its promises. After the rebuild, it rejects every ballot that
// could be below one of them.
func TestRebuiltReplicaHonorsLostPromises(t *testing.T) {
	fs, k := vfs.NewMem(), testKey("a", "")
	s := openTestStore(t, fs) // the store has not seen a linearizable bucket yet
	s.setWatermarks(t, k, 0, 0, true)
	s.advanceClock(t, 10*time.Second)
	s.setWatermarks(t, k, 1, 0, false)
	for range 2 {
		if s.prepare(t, k, ballot(9_000, 1)) || s.accept(t, k, ballot(9_000, 1), "x") {
			t.Error("granted a ballot that may be below a lost promise")
		}
		mustClose(t, s)
		s = openTestStore(t, fs)
	}
	if !s.prepare(t, k, ballot(11_000, 1)) {
		t.Error("a later ballot was refused")
	}
}

// A corrupt promise is replaced by one that is at least as high.
func TestCorruptPromise(t *testing.T) {
	for name, detect := range map[string]func(t *testing.T, s *testStore, k Key){
		"by a vote":  func(t *testing.T, s *testStore, k Key) { s.prepare(t, k, ballot(4, 1)) },
		"by a purge": func(t *testing.T, s *testStore, k Key) { s.purge(t) },
		"by a vote for a version above it": func(t *testing.T, s *testStore, k Key) {
			if !s.accept(t, k, ballot(time.Hour.Milliseconds(), 1), "x") || s.countStoredPromises(t) != 0 {
				t.Error("refused, or the promise is still there")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := openTestStore(t, vfs.NewMem())
			k := testKey("a", "")
			s.prepare(t, k, ballot(5, 1))
			s.setRaw(t, promiseKey(AppendKey(nil, k)), []byte("x"))
			detect(t, s, k)
			s.time.advance(time.Minute)
			promised := s.queryRegister(t, k).Promised
			if promised.Compare(ballot(5, 1)) < 0 || s.accept(t, k, ballot(5, 0), "x") ||
				!s.accept(t, k, promised, "x") {
				t.Errorf("promised %v", promised)
			}
			if s.countStoredPromises(t) != 0 {
				t.Error("the promise record was not deleted")
			}
		})
	}
}

// Invalid requests are rejected and leave the register unchanged.
func TestVoteRejectsInvalidMessages(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	ctx := context.Background()
	b := ballot(5, 1)
	bare := proposedState(b, "x")
	bare.Versions[0].Paxos = nil
	two := causal.State{Versions: slices.Concat(proposedState(b, "x").Versions, proposedState(b, "y").Versions)}
	for name, m := range map[string]register.Message[causal.State]{
		"nothing":          {},
		"prepare nothing":  {Kind: register.Prepare},
		"accept nothing":   {Kind: register.Accept, Ballot: b},
		"another ballot":   {Kind: register.Accept, Ballot: b, Value: proposedState(b.Next(), "x")},
		"no ballot":        {Kind: register.Accept, Value: bare},
		"version has none": {Kind: register.Accept, Ballot: b, Value: bare},
		"two versions":     {Kind: register.Accept, Ballot: b, Value: two},
		"unknown kind":     {Kind: 9, Ballot: b},
	} {
		if _, _, err := s.Acceptor().StartVote(ctx, VoteRequest{Key: testKey("a", ""), Message: m}); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	for _, state := range []causal.State{bare, two} {
		if err := s.Merge(ctx, []MergeRequest{{Key: testKey("a", ""), Policy: causal.Linear,
			State: state}})[0]; err == nil {
			t.Error("merged a state without exactly one ballot")
		}
	}
	if _, _, err := s.Put(ctx,
		PutRequest{Key: testKey("a", ""), Policy: causal.Linear, Write: s.newWrite("x")}); err == nil {
		t.Error("a linearizable put bypassed Paxos")
	}
	s.wantRegister(t, testKey("a", ""), causal.Ballot{}, causal.Ballot{}, false, "")
}

// The store behaves like the in-memory register.Register under random operations, restarts and
// crashes.
func TestAcceptorMatchesRegisterModel(t *testing.T) {
	numSeeds := uint64(60)
	if !long.Enabled() {
		numSeeds = 15
	}
	for seed := range numSeeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { runRegisterModel(t, seed) })
	}
}

func runRegisterModel(t *testing.T, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 7))
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	keys := []Key{testKey("a", ""), testKey("a", "1"), testKey("b", "")}
	registers := make([]register.Register[causal.State], len(keys))
	closedTS := uint64(0)
	wantAnswer := func(step int, what string, i int, got, want register.Reply[causal.State]) {
		if closedTS > 0 && want.Promised.Number <= closedTS {
			want.Promised = causal.Ballot{Number: closedTS + 1}
		}
		if got.Granted != want.Granted || got.Promised != want.Promised || got.Accepted != want.Accepted ||
			got.StoredWithoutVote != want.StoredWithoutVote || joinedValues(got.Value) != joinedValues(want.Value) {
			t.Fatalf("seed %d, step %d, %s: got %+v, want %+v", seed, step, what, got, want)
		}
	}
	for step := range 150 {
		i := rng.IntN(len(keys))
		r, k := &registers[i], keys[i]
		b := causal.Ballot{Number: closedTS + uint64(rng.IntN(12)), Actor: 1 + rng.Uint64N(3)}
		if rng.IntN(3) == 0 && !r.Promised.IsZero() {
			b = r.Promised // act as the coordinator that holds the promise
		}
		if b.Number == 0 {
			b.Number = 1
		}
		value := proposedState(b, string(rune('a'+b.Number%20))+string(rune('0'+b.Actor)))
		switch p := rng.IntN(100); {
		case p < 30:
			done := r.Prepare(b, closedTS)
			wantAnswer(step, "prepare", i,
				s.vote(t, k, register.Message[causal.State]{Kind: register.Prepare, Ballot: b}),
				register.Reply[causal.State]{Granted: done, Register: *r})
		case p < 60:
			done := r.Accept(b, value, closedTS)
			wantAnswer(step, "accept", i, s.vote(t, k, register.Message[causal.State]{Kind: register.Accept, Ballot: b,
				Value: value}), register.Reply[causal.State]{Granted: done, Register: *r})
		case p < 80:
			r.Learn(register.Register[causal.State]{Accepted: b, Value: value}, closedTS)
			s.merge(t, MergeRequest{Key: k, Policy: causal.Linear, Group: 3, State: value, Sync: rng.IntN(2) == 0})
		case p < 85:
			closedTS += uint64(rng.IntN(4))
			must(t, s.WatermarkStore().CloseTimestamp(context.Background(), causal.HLC(closedTS)))
		case p < 90:
			s.purge(t)
		case p < 93:
			mustClose(t, s)
			s = openTestStore(t, fs)
		case p < 96: // any state that was reported must survive a crash
			for i, k := range keys {
				wantAnswer(step, "before a crash", i, s.queryRegister(t, k),
					register.Reply[causal.State]{Granted: true, Register: registers[i]})
			}
			clone := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(100), RNG: rng})
			mustClose(t, s)
			fs = clone
			s = openTestStore(t, fs)
		}
		wantAnswer(step, "query", i, s.queryRegister(t, k), register.Reply[causal.State]{Granted: true, Register: *r})
	}
	s.countStoredPromises(t)
	s.checkMerkleLeaves(t)
	mustClose(t, s)
}

// Reads flag a version that was stored without a vote, whether it is cached or has been evicted.
func TestStoredWithoutVoteIsReported(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem()), testKey("p", "")
	want := func(withoutVote bool) {
		t.Helper()
		for range 2 { // from the disk, and from memory
			if _, got, _, err := s.StartGetDigest(k, register.Standing{}); err != nil || got != withoutVote {
				t.Errorf("StartGetDigest: stored without vote: %t, %v; want %t", got, err, withoutVote)
			}
			if _, got, _, err := s.StartGet(k, 0, register.Standing{}); err != nil || got != withoutVote {
				t.Errorf("StartGet: stored without vote: %t, %v; want %t", got, err, withoutVote)
			}
		}
		for _, digestOnly := range []bool{false, true} {
			if _, _, _, ok := s.GetCached(k, digestOnly); ok == withoutVote {
				t.Errorf("served from the cache: %t, stored without vote: %t", ok, withoutVote)
			}
		}
	}
	s.prepare(t, k, ballot(5, 1))
	s.mergeAtBallot(t, k, ballot(3, 2), "brought")
	want(true)
	sh := &s.engine.cache.shards[stripeIndex(k.Token)]
	for range 4 * len(sh.slots) {
		sh.mu.Lock()
		sh.evictStep()
		sh.mu.Unlock()
		if _, _, _, ok := s.GetCached(k, true); ok {
			t.Fatal("eviction left a cached digest without the StoredWithoutVote flag")
		}
	}
	want(true)
	s.accept(t, k, ballot(6, 1), "agreed")
	want(false)
}
