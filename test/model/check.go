package model

import (
	"math/bits"

	"github.com/starling-db/starling/causal"
)

// withAncestors returns s plus all writes that the writers of s had seen.
func (w *world) withAncestors(s bitSet) bitSet {
	all := s
	for rest := s; rest != 0; rest &= rest - 1 {
		all |= w.writes[lowestIndex(rest)].ancestors
	}
	return all
}

func writesOf(vs []causal.Version) (s bitSet) {
	for i := range vs {
		s |= 1 << writeIndexOf(vs[i].RequestID)
	}
	return s
}

// lostWrites returns the lost writes: those that were acknowledged, but that no node stores and no
// surviving write supersedes.
func (w *world) lostWrites() bitSet {
	present := w.purgedTombstones
	for i := range w.nodes {
		m := &w.nodes[i].memory
		for k := range numItems {
			present |= writesOf(m.data[k].versions) | writesOf(m.hints[k].versions)
		}
	}
	return w.ackedWrites() &^ w.withAncestors(present)
}

func (w *world) ackedWrites() (s bitSet) {
	for n := range w.writes {
		if w.writes[n].acked {
			s |= 1 << n
		}
	}
	return s
}

// checker verifies the invariants of a world. It changes nothing except to record a violation.
type checker struct{ w *world }

// checkStep checks the invariants that hold after every step. Every acknowledged write must exist
// somewhere. No readable owner may hold a version that a collected tombstone or causal history had
// superseded. Apart from that, reads of few replicas may be stale, and reads of only fallbacks have
// no guarantees.
func (c checker) checkStep() {
	if m := c.w.lostWrites(); m != 0 {
		c.w.fail("lost: no copy of acknowledged w%d is left", lowestIndex(m))
	}
	var has [numOwners]bitSet
	readable := bitSet(0)
	for i := range numOwners {
		n := &c.w.nodes[i]
		for item := range numItems {
			has[i] |= writesOf(n.memory.data[item].versions)
		}
		if !n.up || n.memory.rebuilding && c.w.rules.NoReadsWhileRebuilding {
			continue
		}
		readable |= 1 << i
		if revived := has[i] & c.w.superseded; revived != 0 {
			c.w.fail("revived: %s has w%d, which a purged causal history had superseded",
				nodeNames[i], lowestIndex(revived))
		}
	}
	c.checkLowWatermarks(has)
	for _, p := range ownerPairs {
		if readable.has(p[0]) && readable.has(p[1]) {
			c.checkQuorum(has[p[0]] | has[p[1]])
		}
	}
}

// checkLowWatermarks checks that each owner has stored or superseded every acknowledged write up to
// its low watermark. The check is skipped after an undetected rollback or item loss, which
// inherently violates this invariant.
func (c checker) checkLowWatermarks(has [numOwners]bitSet) {
	if c.w.stats.UndetectedLosses > 0 {
		return
	}
	for i := range numOwners {
		m := &c.w.nodes[i].memory
		if m.rebuilding || m.lowWatermark == 0 || !c.w.nodes[i].up {
			continue
		}
		lacks := c.w.ackedWrites() &^ c.w.withAncestors(has[i]|c.w.purgedTombstones)
		for rest := lacks; rest != 0; rest &= rest - 1 {
			n := lowestIndex(rest)
			if d, ok := c.highestDot(n); ok && d.HLC <= m.lowWatermark {
				c.w.fail("untrue: the low watermark %v of %s covers acknowledged w%d, which it lacks",
					formatHLC(m.lowWatermark), nodeNames[i], n)
			}
		}
	}
}

// highestDot returns the highest dot under which any owner holds write n.
func (c checker) highestDot(n int) (top causal.Dot, found bool) {
	for i := range numOwners {
		for _, v := range c.w.nodes[i].memory.data[c.w.writes[n].item].versions {
			if writeIndexOf(v.RequestID) == n && (!found || top.Compare(v.Dot) < 0) {
				top, found = v.Dot, true
			}
		}
	}
	return top, found
}

// checkQuorum checks that a strict read of two owners (R+W>N) sees all acknowledged writes. The
// guarantee does not cover memory-only writes or undetected data loss.
func (c checker) checkQuorum(present bitSet) {
	if c.w.mode.sloppy || c.w.mode.ackBeforeSync || c.w.stats.UndetectedLosses > 0 || c.w.mode.writeQuorum < 2 {
		return
	}
	if unseen := c.w.ackedWrites() &^ c.w.withAncestors(present|c.w.purgedTombstones); unseen != 0 {
		c.w.fail("unseen: a quorum does not see acknowledged w%d", lowestIndex(unseen))
	}
}

// checkRead checks that the merged result of a read contains no resurrected version.
func (c checker) checkRead(item int, s causal.State) {
	if revived := writesOf(s.Versions) & c.w.superseded; revived != 0 {
		c.w.fail("revived: a read of item %d returns w%d, which a purged causal history had superseded", item, lowestIndex(revived))
	}
}

func lowestIndex(s bitSet) int { return bits.TrailingZeros64(uint64(s)) }

// checkFinalState checks that, after all faults have healed, the owners are identical and no write is
// lost, duplicated or resurrected.
func (c checker) checkFinalState() {
	final := bitSet(0)
	level := causal.HLC(0) // compare at the highest GC threshold, because some owners lag
	for i := range numOwners {
		level = max(level, c.w.localGCThreshold(i))
	}
	owned := func(i, item int) []causal.Version {
		s := causal.State{Versions: c.w.nodes[i].memory.data[item].versions}
		s, _ = causal.Purge(s, level, level)
		return s.Versions
	}
	for item := range numItems {
		vs := owned(0, item)
		for i := 1; i < numOwners; i++ {
			if o := owned(i, item); !sameDots(vs, o) {
				c.w.fail("diverged: item %d is %s at A and %s at %s",
					item, c.w.formatVersions(vs), c.w.formatVersions(o), nodeNames[i])
				return
			}
		}
		for _, v := range vs {
			if final.has(writeIndexOf(v.RequestID)) {
				c.w.fail("doubled: item %d is %s", item, c.w.formatVersions(vs))
				return
			}
			final |= 1 << writeIndexOf(v.RequestID)
		}
	}
	present := final | c.w.purgedTombstones
	if lost := c.w.ackedWrites() &^ c.w.withAncestors(present); lost != 0 {
		c.w.fail("lost: no owner has stored or superseded acknowledged w%d", lowestIndex(lost))
	}
	for x := range c.w.writes {
		if revived := c.w.writes[x].ancestors & final; revived != 0 && (present.has(x) || c.w.writes[x].acked) {
			c.w.fail("revived: w%d is back though w%d had seen it", lowestIndex(revived), x)
		}
	}
}

// checkPurged checks liveness: two rounds must have collected all tombstones and causal histories.
func (c checker) checkPurged() {
	for i := range numOwners {
		for item := range numItems {
			for _, v := range c.w.nodes[i].memory.data[item].versions {
				if v.Tombstone || !v.Past.IsZero() {
					c.w.fail("stuck: two rounds left %s at %s", c.w.formatVersions([]causal.Version{v}), nodeNames[i])
				}
			}
		}
	}
}
