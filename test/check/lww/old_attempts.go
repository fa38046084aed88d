package lww

import (
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

const undeclaredRetries history.Excuse = "undeclared retries"

// checkOldAttempts checks that no attempt of an acknowledged write undoes a later write.
func (c *checker) checkOldAttempts() {
	for p, w := range c.it.Writes {
		if w.Op.Outcome != history.Done {
			continue
		}
		excuse := c.it.DataLossExcuse()
		if !w.Op.DeclaresRetries {
			excuse = undeclaredRetries
		} else if !c.it.IsStrictMajority(w.Op) {
			excuse = history.NoOwnerQuorum
		}
		if c.tally.Count(excuse, 1); excuse == history.NoExcuse {
			c.checkAttemptsOf(p)
		}
	}
}

func (c *checker) checkAttemptsOf(p int) {
	old, dots := c.it.Writes[p].Op, slices.Clone(c.it.Writes[p].Dots)
	for _, resend := range old.Resends {
		dots = append(dots, resend.Dot)
	}
	slices.SortFunc(dots, causal.Dot.Compare)
	for _, w := range c.it.Writes[p+1:] {
		later := w.Op
		if later.Outcome != history.Done || !c.it.HasOwnerMajority(later) ||
			later.Start <= item.AcknowledgedAt(old) || later.Dot.Compare(old.Dot) <= 0 {
			continue
		}
		// A dot within the clock skew may be older than the later write, which has then never won.
		i, _ := slices.BinarySearchFunc(dots, later.Dot, causal.Dot.Compare)
		if i < len(dots) && dots[i].HLC.Millis()-later.Dot.HLC.Millis() > c.it.Run.MaxClockSkew.Milliseconds() {
			c.report(old.Index, "%s %s was acknowledged before %s %s began, but won again with dot %v, above %v",
				old.Kind, old.Write, later.Kind, later.Write, dots[i], later.Dot)
			return
		}
	}
}
