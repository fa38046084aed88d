package lww

import (
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/history"
)

// checkRealTimeOrder checks that no attempt of an acknowledged write wins over a write that began after its call had
// returned, at any consistency level.
func (c *checker) checkRealTimeOrder() {
	for p, w := range c.it.Writes {
		if w.Op.Outcome == history.Done {
			c.tally.Count(c.it.LateExcuse(w.Op), 1)
			c.checkAttemptsOf(p)
		}
	}
}

func (c *checker) checkAttemptsOf(p int) {
	old := c.it.Writes[p].Op
	dots := append([]causal.Dot{{}}, c.it.Writes[p].Dots...)
	for _, resend := range old.Resends {
		dots = append(dots, resend.Dot)
	}
	highest := slices.MaxFunc(dots, causal.Dot.Compare)
	for q := p + 1; q < len(c.it.Writes); q++ {
		later := c.it.Writes[q]
		if later.Op.Start <= old.End || len(later.Dots) == 0 || highest.Compare(later.Dots[0]) < 0 {
			continue
		}
		if lead := highest.HLC.Millis() - later.Dots[0].HLC.Millis(); lead > c.it.MaxLead(p, q).Milliseconds() {
			c.report(old.Index, "%s %s was acknowledged before %s %s began, but wins with dot %v, above %v",
				old.Kind, old.Write, later.Op.Kind, later.Op.Write, highest, later.Dots[0])
			return
		}
	}
}
