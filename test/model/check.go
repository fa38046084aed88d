package model

import (
	"math/bits"

	"github.com/starling-db/starling/causal"
)

// withAncestors returns s plus all writes that the writers of s had seen.
func (w *world) withAncestors(s set) set {
	all := s
	for rest := s; rest != 0; rest &= rest - 1 {
		all |= w.writes[lowestIndex(rest)].seen
	}
	return all
}

func writesOf(vs []causal.Version) (s set) {
	for i := range vs {
		s |= 1 << writeIndexOf(vs[i].RequestID)
	}
	return s
}

// missing returns the lost writes: those that were acknowledged, but that no node stores and no
// surviving write supersedes.
func (w *world) missing() set {
	present := w.purged
	for i := range w.nodes {
		m := &w.nodes[i].memory
		for k := range items {
			present |= writesOf(m.data[k].versions) | writesOf(m.hints[k].versions)
		}
	}
	return w.acked() &^ w.withAncestors(present)
}

func (w *world) acked() (s set) {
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
	if m := c.w.missing(); m != 0 {
		c.w.fail("lost: no copy of acknowledged w%d is left", lowestIndex(m))
	}
	var has [owners]set
	readable := set(0)
	for i := range owners {
		n := &c.w.nodes[i]
		for item := range items {
			has[i] |= writesOf(n.memory.data[item].versions)
		}
		if !n.up || n.memory.rebuilding && c.w.rules.RebuildingUnread {
			continue
		}
		readable |= 1 << i
		if revived := has[i] & c.w.superseded; revived != 0 {
			c.w.fail("revived: %s has w%d, which a purged causal history had superseded", names[i], lowestIndex(revived))
		}
	}
	c.checkLowWatermarks(has)
	for _, p := range pairs {
		if readable.has(p[0]) && readable.has(p[1]) {
			c.checkQuorum(has[p[0]] | has[p[1]])
		}
	}
}

// checkLowWatermarks checks that each owner has stored or superseded every acknowledged write up to
// its low watermark. The check is skipped after an undetected rollback or item loss, which
// inherently violates this invariant.
func (c checker) checkLowWatermarks(has [owners]set) {
	if c.w.stats.UndetectedLosses > 0 {
		return
	}
	for i := range owners {
		m := &c.w.nodes[i].memory
		if m.rebuilding || m.lowWatermark == 0 || !c.w.nodes[i].up {
			continue
		}
		lacks := c.w.acked() &^ c.w.withAncestors(has[i]|c.w.purged)
		for rest := lacks; rest != 0; rest &= rest - 1 {
			n := lowestIndex(rest)
			if d, ok := c.highestDot(n); ok && d.HLC <= m.lowWatermark {
				c.w.fail("untrue: the low watermark %v of %s covers acknowledged w%d, which it lacks",
					showHLC(m.lowWatermark), names[i], n)
			}
		}
	}
}

// highestDot returns the highest dot under which any owner holds write n.
func (c checker) highestDot(n int) (top causal.Dot, found bool) {
	for i := range owners {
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
func (c checker) checkQuorum(present set) {
	if c.w.mode.sloppy || c.w.mode.memory || c.w.stats.UndetectedLosses > 0 || c.w.mode.quorum < 2 {
		return
	}
	if unseen := c.w.acked() &^ c.w.withAncestors(present|c.w.purged); unseen != 0 {
		c.w.fail("unseen: a quorum does not see acknowledged w%d", lowestIndex(unseen))
	}
}

// checkRead checks that the merged result of a read contains no resurrected version.
func (c checker) checkRead(item int, s causal.State) {
	if revived := writesOf(s.Versions) & c.w.superseded; revived != 0 {
		c.w.fail("revived: a read of item %d returns w%d, which a purged causal history had superseded", item, lowestIndex(revived))
	}
}

func lowestIndex(s set) int { return bits.TrailingZeros64(uint64(s)) }

// checkEnd checks that, after all faults have healed, the owners are identical and no write is
// lost, duplicated or resurrected.
func (c checker) checkEnd() {
	final := set(0)
	level := causal.HLC(0) // compare at the highest GC threshold, because some owners lag
	for i := range owners {
		level = max(level, c.w.localGCThreshold(i))
	}
	owned := func(i, item int) []causal.Version {
		s := causal.State{Versions: c.w.nodes[i].memory.data[item].versions}
		s, _ = causal.Purge(s, level, level)
		return s.Versions
	}
	for item := range items {
		vs := owned(0, item)
		for i := 1; i < owners; i++ {
			if o := owned(i, item); !sameDots(vs, o) {
				c.w.fail("diverged: item %d is %s at A and %s at %s", item, c.w.show(vs), c.w.show(o), names[i])
				return
			}
		}
		for _, v := range vs {
			if final.has(writeIndexOf(v.RequestID)) {
				c.w.fail("doubled: item %d is %s", item, c.w.show(vs))
				return
			}
			final |= 1 << writeIndexOf(v.RequestID)
		}
	}
	present := final | c.w.purged
	if lost := c.w.acked() &^ c.w.withAncestors(present); lost != 0 {
		c.w.fail("lost: no owner has stored or superseded acknowledged w%d", lowestIndex(lost))
	}
	for x := range c.w.writes {
		if revived := c.w.writes[x].seen & final; revived != 0 && (present.has(x) || c.w.writes[x].acked) {
			c.w.fail("revived: w%d is back though w%d had seen it", lowestIndex(revived), x)
		}
	}
}

// checkPurged checks liveness: two rounds must have collected all tombstones and causal histories.
func (c checker) checkPurged() {
	for i := range owners {
		for item := range items {
			for _, v := range c.w.nodes[i].memory.data[item].versions {
				if v.Tombstone || !v.Past.IsZero() {
					c.w.fail("stuck: two rounds left %s at %s", c.w.show([]causal.Version{v}), names[i])
				}
			}
		}
	}
}
