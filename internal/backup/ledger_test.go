package backup

import (
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func id(n byte) ring.NodeID { return ring.NodeID{n} }

// ledgerCluster simulates members that exchange archive progress reports once a second. From them,
// each member's ledger computes the frontier: the time up to which all writes are archived.
type ledgerCluster struct {
	t       *testing.T
	now     time.Time
	all     []ring.NodeID
	ledgers map[ring.NodeID]*progressLedger // live members only
}

func newLedgerCluster(t *testing.T, nodes int) *ledgerCluster {
	k := &ledgerCluster{t: t, now: time.Unix(1000, 0), ledgers: map[ring.NodeID]*progressLedger{}}
	for n := range nodes {
		k.all = append(k.all, id(byte(n+1)))
		k.ledgers[id(byte(n+1))] = newProgressLedger(id(byte(n+1)), uint64(n+1))
	}
	return k
}

func (k *ledgerCluster) tick() {
	k.now = k.now.Add(time.Second)
	for range 2 { // the second pass propagates updates from the first
		for from, l := range k.ledgers {
			for to, other := range k.ledgers {
				if from != to {
					other.applyReport(from, l.process, l.report(), k.now)
				}
			}
		}
		for _, l := range k.ledgers {
			l.updateLiveness(k.all, k.health, k.now, true)
		}
	}
}

func (k *ledgerCluster) health(id ring.NodeID) peerHealth {
	lives := k.ledgers[id] != nil
	return peerHealth{responsive: lives, gossipDead: !lives}
}

func (k *ledgerCluster) checkFrontier(at byte, frontier causal.HLC, by byte) {
	k.t.Helper()
	held := ring.NodeID{}
	if by != 0 {
		held = id(by)
	}
	if h, b := k.ledgers[id(at)].frontier(k.all); h != frontier || b != held {
		k.t.Errorf("the frontier is %d, held back by %v; want %d, held back by %v", h, b, frontier, held)
	}
}

func TestFrontierFollowsSlowestMember(t *testing.T) {
	k := newLedgerCluster(t, 3)
	k.checkFrontier(1, 0, 0)
	for n, archived := range map[byte]causal.HLC{1: 50, 2: 30, 3: 40} {
		k.ledgers[id(n)].archivedUntil = archived
	}
	k.tick()
	k.checkFrontier(1, 30, 2)
	k.checkFrontier(2, 30, 0)
	k.ledgers[id(1)].applyReport(id(2), 2, &pb.ArchiveReport{Archived: 20}, k.now) // a stale report
	k.checkFrontier(1, 30, 2)
}

// TestDeadMemberChangesAreArchived checks that a dead member holds back the frontier until all
// other members have archived the writes that they received from it.
func TestDeadMemberChangesAreArchived(t *testing.T) {
	k := newLedgerCluster(t, 3)
	for _, l := range k.ledgers {
		l.archivedUntil = 30
	}
	k.tick()
	delete(k.ledgers, id(3))
	for _, l := range k.ledgers {
		l.archivedUntil = 90
	}
	k.tick()
	k.checkFrontier(1, 30, 3)
	if ended := k.ledgers[id(1)].report().GetEnded(); len(ended) != 1 || ended[0].GetProcess() != 3 || ended[0].GetArchived() != 30 {
		t.Errorf("reported ended processes %v, want process 3 archived until 30", ended)
	}
	k.ledgers[id(1)].markTakenOver(3)
	k.tick()
	k.checkFrontier(1, 30, 3)
	k.ledgers[id(2)].markTakenOver(3)
	k.tick()
	k.checkFrontier(1, 90, 0)
	k.checkFrontier(2, 90, 0)

	// Member 3 restarts. Writes that exist only on its disk do not hold back the frontier, but are
	// still archived.
	back := newProgressLedger(id(3), 33)
	back.archivedUntil, back.idleUntil = 30, 85
	back.endedProcesses[3] = &endedProcess{node: id(3), archivedUntil: 30}
	k.ledgers[id(3)] = back
	k.tick()
	k.checkFrontier(1, 85, 3)
	if ended := back.report().GetEnded(); len(ended) != 1 || !ended[0].GetOwn() {
		t.Errorf("reported ended processes %v, want only the member's own", ended)
	}
	back.markTakenOver(3)
	back.archivedUntil = 95
	k.tick()
	k.tick()
	k.checkFrontier(1, 90, 0)
	k.checkFrontier(3, 90, 1)
	if n := len(k.ledgers[id(1)].endedProcesses) + len(back.endedProcesses); n != 0 {
		t.Errorf("%d ended processes remain", n)
	}
}

// A node that restarts after a crash reports no progress beyond its killed process until all
// members have taken over (archived their copies of) that process's writes.
func TestRestartRequestsTakeover(t *testing.T) {
	k := newLedgerCluster(t, 3)
	next := newProgressLedger(id(3), 33)
	next.archivedUntil = 80
	next.endedProcesses[3] = &endedProcess{node: id(3), archivedUntil: 30}
	k.ledgers[id(3)] = next
	for _, n := range []byte{1, 2} {
		k.ledgers[id(n)].archivedUntil = 90
	}
	k.tick()
	k.checkFrontier(1, 30, 3)
	for _, n := range []byte{1, 2} {
		k.checkFrontier(3, 30, 0)
		k.ledgers[id(n)].markTakenOver(3)
	}
	k.tick()
	k.checkFrontier(1, 80, 3)
	k.checkFrontier(3, 80, 0)
}

// TestPartitionedMemberRejoinsFrontier checks that the frontier advances without a partitioned
// member, and waits for that member again once the partition heals.
func TestPartitionedMemberRejoinsFrontier(t *testing.T) {
	k := newLedgerCluster(t, 3)
	third := k.ledgers[id(3)]
	for _, l := range k.ledgers {
		l.archivedUntil = 30
	}
	k.tick()
	delete(k.ledgers, id(3))
	for _, l := range k.ledgers {
		l.archivedUntil = 90
		l.markTakenOver(3)
	}
	for range 12 {
		k.tick()
		// Member 3 is partitioned from both peers, so it must not advance its frontier.
		third.archivedUntil = 70
		third.markTakenOver(1)
		third.markTakenOver(2)
		third.updateLiveness(k.all, func(ring.NodeID) peerHealth { return peerHealth{gossipDead: true} }, k.now, true)
	}
	k.checkFrontier(1, 90, 0)
	if len(k.ledgers[id(1)].progressByNode(k.all)) != 2 {
		t.Error("the frontier still waits for the dead member")
	}
	if h, _ := third.frontier(k.all); h != 30 {
		t.Errorf("the partitioned member's frontier is %v, want 30", h)
	}
	k.ledgers[id(3)] = third
	third.archivedUntil = 50
	k.tick()
	k.checkFrontier(1, 50, 3)
	if n := len(k.ledgers[id(1)].endedProcesses); n != 0 {
		t.Errorf("%d ended processes remain", n)
	}
}

// A dead member that has not reported since backups were enabled has nothing to archive, so it
// holds back the frontier only for a grace period.
func TestDeadMemberThatNeverReported(t *testing.T) {
	k := newLedgerCluster(t, 3)
	delete(k.ledgers, id(3))
	for _, l := range k.ledgers {
		l.archivedUntil = 90
	}
	k.tick()
	k.checkFrontier(1, 0, 3)
	for range 11 {
		k.tick()
	}
	k.checkFrontier(1, 90, 0)
}

// The frontier waits for an unresponsive member that gossip considers alive, because it may hold
// unarchived writes of a dead member.
func TestTakeoverWaitsForSlowMember(t *testing.T) {
	k := newLedgerCluster(t, 5)
	for _, l := range k.ledgers {
		l.archivedUntil = 30
	}
	k.tick()
	slow := k.ledgers[id(2)]
	delete(k.ledgers, id(3))
	for n, l := range k.ledgers {
		if l.archivedUntil = 90; n != id(2) {
			l.markTakenOver(3)
		}
	}
	delete(k.ledgers, id(2))
	look := func() {
		k.ledgers[id(1)].updateLiveness(k.all, func(other ring.NodeID) peerHealth {
			return peerHealth{responsive: k.ledgers[other] != nil, gossipDead: other == id(3)}
		}, k.now, true)
	}
	k.ledgers[id(1)].applyReport(id(4), 4, k.ledgers[id(4)].report(), k.now)
	k.ledgers[id(1)].applyReport(id(5), 5, k.ledgers[id(5)].report(), k.now)
	look()
	k.checkFrontier(1, 30, 2)
	slow.markTakenOver(3)
	k.ledgers[id(2)] = slow
	k.tick()
	k.checkFrontier(1, 90, 0)
}

// TestStartingNodeWaitsForPeers checks that a node does not presume its peers dead before it has
// had a chance to contact them.
func TestStartingNodeWaitsForPeers(t *testing.T) {
	k := newLedgerCluster(t, 3)
	for _, l := range k.ledgers {
		l.archivedUntil = 30
	}
	k.tick()
	first := k.ledgers[id(1)]
	first.archivedUntil = 90
	first.markTakenOver(3)
	first.applyReport(id(2), 2, &pb.ArchiveReport{Archived: 80, Covered: []uint64{3}}, k.now)
	of := func(other ring.NodeID) peerHealth {
		return peerHealth{responsive: other == id(2), gossipDead: other == id(3)}
	}
	first.updateLiveness(k.all, of, k.now, false)
	k.checkFrontier(1, 30, 3)
	first.updateLiveness(k.all, of, k.now, true)
	k.checkFrontier(1, 80, 2)
}

// TestMemberFailsTwice checks that if a member returns from a network partition and fails again,
// all other members must repeat the takeover of its writes.
func TestMemberFailsTwice(t *testing.T) {
	k := newLedgerCluster(t, 3)
	third := k.ledgers[id(3)]
	for _, l := range k.ledgers {
		l.archivedUntil = 30
	}
	k.tick()
	die := func() {
		delete(k.ledgers, id(3))
		k.ledgers[id(1)].archivedUntil, k.ledgers[id(2)].archivedUntil = 90, 90
		k.tick()
		k.checkFrontier(1, 30, 3)
	}
	die()
	for _, l := range k.ledgers {
		l.archivedUntil = 90
		l.markTakenOver(3)
	}
	k.tick()
	k.checkFrontier(1, 90, 0)
	k.ledgers[id(3)] = third
	for _, l := range k.ledgers {
		l.unmarkTakenOver(3)
	}
	k.tick()
	die()
	k.ledgers[id(1)].markTakenOver(3)
	k.tick()
	k.checkFrontier(1, 30, 3)
	k.checkFrontier(2, 30, 3)
}

func TestOldTakeoversAreEvicted(t *testing.T) {
	l := newProgressLedger(id(1), 1)
	for process := range uint64(2 * maxTakenOverProcesses) {
		l.markTakenOver(process)
		l.markTakenOver(process)
	}
	if len(l.takenOver) != maxTakenOverProcesses || l.takenOver[maxTakenOverProcesses-1] != 2*maxTakenOverProcesses-1 ||
		l.takenOver[0] != maxTakenOverProcesses {
		t.Errorf("%v", l.takenOver)
	}
}

// A restarted peer lists a dead member in its log headers until its grace period ends. That must
// not be mistaken for a partial network partition, in which only the peer can reach the member.
func TestPeerRestartIsNotAPartialPartition(t *testing.T) {
	k := newLedgerCluster(t, 3)
	partitioned := func() bool {
		peer := k.ledgers[id(2)]
		peer.lastHeader = peer.header(k.all, causal.NewHLC(k.now.UnixMilli(), 0))
		k.tick()
		_, _, found := k.ledgers[id(1)].findPartialPartition(map[ring.NodeID]*pb.ArchiveReport{id(2): peer.report()},
			func(id ring.NodeID) bool { return k.health(id).responsive }, k.now)
		return found
	}
	k.tick()
	delete(k.ledgers, id(3))
	for _, l := range k.ledgers {
		l.markTakenOver(3)
	}
	for second := range 60 {
		if second == 30 {
			k.ledgers[id(2)] = newProgressLedger(id(2), 22)
		}
		if partitioned() {
			t.Fatalf("found a partial network partition after %d s", second)
		}
	}
	k.ledgers[id(2)].applyReport(id(3), 33, &pb.ArchiveReport{}, k.now)
	if !partitioned() {
		t.Error("missed that the member restarted and reaches only the peer")
	}
}
