package backup

import (
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

func testNodeID(n byte) ring.NodeID { return ring.NodeID{n} }

// archiveProgressSim simulates members that exchange archive progress reports once a second. From them,
// each member's ledger computes the frontier: the time up to which all writes are archived.
type archiveProgressSim struct {
	t       *testing.T
	now     time.Time
	members []ring.NodeID
	ledgers map[ring.NodeID]*progressLedger // live members only
}

func newArchiveProgressSim(t *testing.T, nodes int) *archiveProgressSim {
	k := &archiveProgressSim{t: t, now: time.Unix(1000, 0), ledgers: map[ring.NodeID]*progressLedger{}}
	for n := range nodes {
		k.members = append(k.members, testNodeID(byte(n+1)))
		k.ledgers[testNodeID(byte(n+1))] = newProgressLedger(testNodeID(byte(n+1)), uint64(n+1))
	}
	return k
}

func (k *archiveProgressSim) tick() {
	k.now = k.now.Add(time.Second)
	for range 2 { // the second pass propagates updates from the first
		for from, l := range k.ledgers {
			for to, other := range k.ledgers {
				if from != to {
					other.applyReport(from, l.processID, l.report(), k.now)
				}
			}
		}
		for _, l := range k.ledgers {
			l.updateLiveness(k.members, k.health, k.now, true)
		}
	}
}

func (k *archiveProgressSim) health(id ring.NodeID) peerHealth {
	alive := k.ledgers[id] != nil
	return peerHealth{responsive: alive, gossipDead: !alive}
}

func (k *archiveProgressSim) checkFrontier(at byte, frontier causal.HLC, by byte) {
	k.t.Helper()
	wantBlocker := ring.NodeID{}
	if by != 0 {
		wantBlocker = testNodeID(by)
	}
	if h, b := k.ledgers[testNodeID(at)].frontier(k.members); h != frontier || b != wantBlocker {
		k.t.Errorf("the frontier is %d, held back by %v; want %d, held back by %v", h, b, frontier, wantBlocker)
	}
}

func TestFrontierFollowsSlowestMember(t *testing.T) {
	k := newArchiveProgressSim(t, 3)
	k.checkFrontier(1, 0, 0)
	for n, archived := range map[byte]causal.HLC{1: 50, 2: 30, 3: 40} {
		k.ledgers[testNodeID(n)].archivedUntil = archived
	}
	k.tick()
	k.checkFrontier(1, 30, 2)
	k.checkFrontier(2, 30, 0)
	k.ledgers[testNodeID(1)].applyReport(testNodeID(2), 2, &peerpb.ArchiveReport{Archived: 20}, k.now) // a stale report
	k.checkFrontier(1, 30, 2)
}

// TestDeadMemberChangesAreArchived checks that a dead member holds back the frontier until all
// other members have archived the writes that they received from it.
func TestDeadMemberChangesAreArchived(t *testing.T) {
	k := newArchiveProgressSim(t, 3)
	for _, l := range k.ledgers {
		l.archivedUntil = 30
	}
	k.tick()
	delete(k.ledgers, testNodeID(3))
	for _, l := range k.ledgers {
		l.archivedUntil = 90
	}
	k.tick()
	k.checkFrontier(1, 30, 3)
	if ended := k.ledgers[testNodeID(1)].report().GetEnded(); len(ended) != 1 ||
		ended[0].GetProcess() != 3 || ended[0].GetArchived() != 30 {
		t.Errorf("reported ended processes %v, want process 3 archived until 30", ended)
	}
	k.ledgers[testNodeID(1)].markTakenOver(3)
	k.tick()
	k.checkFrontier(1, 30, 3)
	k.ledgers[testNodeID(2)].markTakenOver(3)
	k.tick()
	k.checkFrontier(1, 90, 0)
	k.checkFrontier(2, 90, 0)

	// Member 3 restarts. Writes that exist only on its disk do not hold back the frontier, but are
	// still archived.
	restarted := newProgressLedger(testNodeID(3), 33)
	restarted.archivedUntil, restarted.idleUntil = 30, 85
	restarted.endedProcesses[3] = &endedProcess{node: testNodeID(3), archivedUntil: 30}
	k.ledgers[testNodeID(3)] = restarted
	k.tick()
	k.checkFrontier(1, 85, 3)
	if ended := restarted.report().GetEnded(); len(ended) != 1 || !ended[0].GetOwn() {
		t.Errorf("reported ended processes %v, want only the member's own", ended)
	}
	restarted.markTakenOver(3)
	restarted.archivedUntil = 95
	k.tick()
	k.tick()
	k.checkFrontier(1, 90, 0)
	k.checkFrontier(3, 90, 1)
	if n := len(k.ledgers[testNodeID(1)].endedProcesses) + len(restarted.endedProcesses); n != 0 {
		t.Errorf("%d ended processes remain", n)
	}
}

// A node that restarts after a crash reports no progress beyond its killed process until all
// members have taken over (archived their copies of) that process's writes.
func TestRestartRequestsTakeover(t *testing.T) {
	k := newArchiveProgressSim(t, 3)
	next := newProgressLedger(testNodeID(3), 33)
	next.archivedUntil = 80
	next.endedProcesses[3] = &endedProcess{node: testNodeID(3), archivedUntil: 30}
	k.ledgers[testNodeID(3)] = next
	for _, n := range []byte{1, 2} {
		k.ledgers[testNodeID(n)].archivedUntil = 90
	}
	k.tick()
	k.checkFrontier(1, 30, 3)
	for _, n := range []byte{1, 2} {
		k.checkFrontier(3, 30, 0)
		k.ledgers[testNodeID(n)].markTakenOver(3)
	}
	k.tick()
	k.checkFrontier(1, 80, 3)
	k.checkFrontier(3, 80, 0)
}

// TestPartitionedMemberRejoinsFrontier checks that the frontier advances without a partitioned
// member, and waits for that member again once the partition heals.
func TestPartitionedMemberRejoinsFrontier(t *testing.T) {
	k := newArchiveProgressSim(t, 3)
	third := k.ledgers[testNodeID(3)]
	for _, l := range k.ledgers {
		l.archivedUntil = 30
	}
	k.tick()
	delete(k.ledgers, testNodeID(3))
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
		third.updateLiveness(k.members,
			func(ring.NodeID) peerHealth { return peerHealth{gossipDead: true} }, k.now, true)
	}
	k.checkFrontier(1, 90, 0)
	if len(k.ledgers[testNodeID(1)].progressByNode(k.members)) != 2 {
		t.Error("the frontier still waits for the dead member")
	}
	if h, _ := third.frontier(k.members); h != 30 {
		t.Errorf("the partitioned member's frontier is %v, want 30", h)
	}
	k.ledgers[testNodeID(3)] = third
	third.archivedUntil = 50
	k.tick()
	k.checkFrontier(1, 50, 3)
	if n := len(k.ledgers[testNodeID(1)].endedProcesses); n != 0 {
		t.Errorf("%d ended processes remain", n)
	}
}

// A dead member that has not reported since backups were enabled has nothing to archive, so it
// holds back the frontier only for a grace period.
func TestDeadMemberThatNeverReported(t *testing.T) {
	k := newArchiveProgressSim(t, 3)
	delete(k.ledgers, testNodeID(3))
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
	k := newArchiveProgressSim(t, 5)
	for _, l := range k.ledgers {
		l.archivedUntil = 30
	}
	k.tick()
	slow := k.ledgers[testNodeID(2)]
	delete(k.ledgers, testNodeID(3))
	for n, l := range k.ledgers {
		if l.archivedUntil = 90; n != testNodeID(2) {
			l.markTakenOver(3)
		}
	}
	delete(k.ledgers, testNodeID(2))
	refreshLiveness := func() {
		k.ledgers[testNodeID(1)].updateLiveness(k.members, func(other ring.NodeID) peerHealth {
			return peerHealth{responsive: k.ledgers[other] != nil, gossipDead: other == testNodeID(3)}
		}, k.now, true)
	}
	k.ledgers[testNodeID(1)].applyReport(testNodeID(4), 4, k.ledgers[testNodeID(4)].report(), k.now)
	k.ledgers[testNodeID(1)].applyReport(testNodeID(5), 5, k.ledgers[testNodeID(5)].report(), k.now)
	refreshLiveness()
	k.checkFrontier(1, 30, 2)
	slow.markTakenOver(3)
	k.ledgers[testNodeID(2)] = slow
	k.tick()
	k.checkFrontier(1, 90, 0)
}

// TestStartingNodeWaitsForPeers checks that a node does not presume its peers dead before it has
// had a chance to contact them.
func TestStartingNodeWaitsForPeers(t *testing.T) {
	k := newArchiveProgressSim(t, 3)
	for _, l := range k.ledgers {
		l.archivedUntil = 30
	}
	k.tick()
	first := k.ledgers[testNodeID(1)]
	first.archivedUntil = 90
	first.markTakenOver(3)
	first.applyReport(testNodeID(2), 2, &peerpb.ArchiveReport{Archived: 80, Covered: []uint64{3}}, k.now)
	healthOf := func(other ring.NodeID) peerHealth {
		return peerHealth{responsive: other == testNodeID(2), gossipDead: other == testNodeID(3)}
	}
	first.updateLiveness(k.members, healthOf, k.now, false)
	k.checkFrontier(1, 30, 3)
	first.updateLiveness(k.members, healthOf, k.now, true)
	k.checkFrontier(1, 80, 2)
}

// TestSecondFailureRepeatsTakeover checks that if a member returns from a network partition and
// fails again, all other members must repeat the takeover of its writes.
func TestSecondFailureRepeatsTakeover(t *testing.T) {
	k := newArchiveProgressSim(t, 3)
	third := k.ledgers[testNodeID(3)]
	for _, l := range k.ledgers {
		l.archivedUntil = 30
	}
	k.tick()
	killThird := func() {
		delete(k.ledgers, testNodeID(3))
		k.ledgers[testNodeID(1)].archivedUntil, k.ledgers[testNodeID(2)].archivedUntil = 90, 90
		k.tick()
		k.checkFrontier(1, 30, 3)
	}
	killThird()
	for _, l := range k.ledgers {
		l.archivedUntil = 90
		l.markTakenOver(3)
	}
	k.tick()
	k.checkFrontier(1, 90, 0)
	k.ledgers[testNodeID(3)] = third
	for _, l := range k.ledgers {
		l.unmarkTakenOver(3)
	}
	k.tick()
	killThird()
	k.ledgers[testNodeID(1)].markTakenOver(3)
	k.tick()
	k.checkFrontier(1, 30, 3)
	k.checkFrontier(2, 30, 3)
}

func TestOldTakeoversAreEvicted(t *testing.T) {
	l := newProgressLedger(testNodeID(1), 1)
	for process := range uint64(2 * maxTakenOverProcesses) {
		l.markTakenOver(process)
		l.markTakenOver(process)
	}
	if len(l.takenOverProcesses) != maxTakenOverProcesses ||
		l.takenOverProcesses[maxTakenOverProcesses-1] != 2*maxTakenOverProcesses-1 ||
		l.takenOverProcesses[0] != maxTakenOverProcesses {
		t.Errorf("%v", l.takenOverProcesses)
	}
}

// A restarted peer lists a dead member in its log headers until its grace period ends. That must
// not be mistaken for a partial network partition, in which only the peer can reach the member.
func TestPeerRestartIsNotAPartialPartition(t *testing.T) {
	k := newArchiveProgressSim(t, 3)
	partitioned := func() bool {
		peer := k.ledgers[testNodeID(2)]
		peer.lastHeader = peer.nextLogHeader(k.members, causal.NewHLC(k.now.UnixMilli(), 0))
		k.tick()
		_, _, found := k.ledgers[testNodeID(1)].findPartialPartition(
			map[ring.NodeID]*peerpb.ArchiveReport{testNodeID(2): peer.report()},
			func(id ring.NodeID) bool { return k.health(id).responsive }, k.now)
		return found
	}
	k.tick()
	delete(k.ledgers, testNodeID(3))
	for _, l := range k.ledgers {
		l.markTakenOver(3)
	}
	for second := range 60 {
		if second == 30 {
			k.ledgers[testNodeID(2)] = newProgressLedger(testNodeID(2), 22)
		}
		if partitioned() {
			t.Fatalf("found a partial network partition after %d s", second)
		}
	}
	k.ledgers[testNodeID(2)].applyReport(testNodeID(3), 33, &peerpb.ArchiveReport{}, k.now)
	if !partitioned() {
		t.Error("missed that the member restarted and reaches only the peer")
	}
}
