package growth

import (
	"context"
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/starling-db/starling/internal/tools/bench"
)

// Cost is the cost of some work, summed over all nodes.
type Cost struct {
	// Examined counts the records that were read from the storage engine or the item cache.
	Examined  float64 `json:"items_examined"`
	BytesRead float64 `json:"bytes_read"`
	// BytesSent counts the requests and replies between nodes.
	BytesSent  float64 `json:"bytes_sent"`
	CPUSeconds float64 `json:"cpu_seconds"`
}

func costSinceStartup(m bench.Metrics) Cost {
	return Cost{
		Examined:   m["starling_storage_records_examined_total"] + m["starling_storage_item_cache_hits_total"],
		BytesRead:  m["starling_storage_read_bytes_total"],
		BytesSent:  m["starling_peer_sent_bytes_total"] + m["starling_peer_received_bytes_total"],
		CPUSeconds: m["process_cpu_seconds_total"],
	}
}

func (c Cost) combine(d Cost, f func(a, b float64) float64) Cost {
	return Cost{
		f(c.Examined, d.Examined), f(c.BytesRead, d.BytesRead),
		f(c.BytesSent, d.BytesSent), f(c.CPUSeconds, d.CPUSeconds),
	}
}

func (c Cost) plus(d Cost) Cost  { return c.combine(d, func(a, b float64) float64 { return a + b }) }
func (c Cost) minus(d Cost) Cost { return c.combine(d, func(a, b float64) float64 { return a - b }) }
func (c Cost) per(n int) Cost {
	return c.combine(c, func(a, _ float64) float64 { return a / float64(n) })
}

// costOf returns the cost that the nodes incur while run runs. run may start nodes, but must not stop any.
func (c *Conn) costOf(ctx context.Context, run func() error) (Cost, error) {
	before, err := c.metrics(ctx)
	if err != nil {
		return Cost{}, err
	}
	if err := run(); err != nil {
		return Cost{}, err
	}
	after, err := c.metrics(ctx)
	return costSinceStartup(after).minus(costSinceStartup(before)), err
}

// noise returns the cost that periodic jobs, the choice of replicas and the shape of the LSM tree may add.
func (w work) noise() Cost {
	if w.once {
		return Cost{Examined: 500, BytesRead: 80 << 10, BytesSent: 40 << 10}
	}
	return Cost{Examined: 100, BytesRead: 16 << 10, BytesSent: 8 << 10}
}

// exceedsTwice reports whether a count is more than twice that of base, beyond noise. CPU time depends on
// the machine's load, so it is not compared.
func (c Cost) exceedsTwice(base, noise Cost) bool {
	limit := base.plus(base).plus(noise)
	return c.Examined > limit.Examined || c.BytesRead > limit.BytesRead || c.BytesSent > limit.BytesSent
}

// Results holds the result of Measure for each axis.
type Results map[Axis]map[string]Cost

// Violations describes the work whose cost grew without a known reason.
func (r Results) Violations() (violations []string) {
	for _, w := range allWork() {
		base := r[Base][w.name]
		for _, axis := range Axes {
			if cost := r[axis][w.name]; cost.exceedsTwice(base, w.noise()) && w.growsWith[axis] == "" {
				violations = append(violations, fmt.Sprintf("%s: grows with %s from %s to %s", w.name, axis, base, cost))
			}
		}
	}
	return violations
}

func (c Cost) String() string {
	return fmt.Sprintf("%.0f items examined, %.0f bytes read, %.0f bytes sent", c.Examined, c.BytesRead, c.BytesSent)
}

// Table formats the results, with a row for each piece of work and axis.
func (r Results) Table() string {
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "WORK\tDATA\tITEMS EXAMINED\tBYTES READ\tBYTES SENT\tCPU MS\t")
	for _, w := range allWork() {
		for _, axis := range Axes {
			cost, measured := r[axis][w.name]
			if !measured {
				continue
			}
			data, note := string(axis), ""
			if axis != Base {
				data = "10x " + data
			}
			if cost.exceedsTwice(r[Base][w.name], w.noise()) {
				note = "GROWS " + w.growsWith[axis]
			}
			fmt.Fprintf(table, "%s\t%s\t%.0f\t%.0f\t%.0f\t%.2f\t%s\n",
				w.name, data, cost.Examined, cost.BytesRead, cost.BytesSent, cost.CPUSeconds*1000, note)
		}
	}
	_ = table.Flush() // a strings.Builder does not fail
	return text.String()
}
