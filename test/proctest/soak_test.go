//go:build unix

package proctest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/probe"
)

// resourceMetric is a resource metric that must stay flat under sustained load. Growth of more than 20%
// plus slack counts as a leak.
type resourceMetric struct {
	name, metric   string
	slack          float64
	displayDivisor float64 // divisor for display
}

var resourceMetrics = []resourceMetric{
	{"memory MiB", "process_resident_memory_bytes", 16 << 20, 1 << 20},
	{"goroutines", "go_goroutines", 20, 1},
	{"open files", "process_open_fds", 20, 1},
}

// maxGrowth is the largest allowed ratio between the medians of the last and first fifths of the
// run, before slack is added.
const maxGrowth = 1.2

const (
	sampleEvery  = time.Second
	killEvery    = 20 * time.Second
	soakDowntime = 4 * time.Second
	// soakKeys is the number of keys that each writer overwrites round-robin.
	soakKeys = 2000
)

// resourceSeries is the time series of one node's resource metrics.
type resourceSeries struct {
	mu    sync.Mutex
	times []time.Time
	rows  [][]float64 // indexed by sample, then by metric
}

// TestSoak runs a load for the duration given by -soak and checks that no node's resource usage
// grows. The first tenth is warm-up. The rest is split into fifths, and nodes are killed during the
// middle three. Two nodes are never killed, so that a leak can accumulate for the whole run.
func TestSoak(t *testing.T) {
	if *soakFlag <= 0 {
		t.Skip("runs with -soak DURATION only; scripts/soak does that")
	}
	// Use buffers that fill during warm-up. Slowly filling larger ones would look like a leak.
	c := New(t, Options{Args: []string{"--memtable-bytes", "1MiB", "--cache-bytes", "4MiB"}})
	cl := c.Client()
	opts := []client.CallOption{client.Consistency(client.Quorum), client.Timeout(2 * time.Second)}
	l := startLoad(c, loadOptions{
		putOpts: opts, getOpts: opts, retryUntilAcked: true, keysPerWriter: soakKeys, discardRecords: true,
	})
	start := time.Now()
	warm := start.Add(*soakFlag / 10)
	fifth := (*soakFlag - *soakFlag/10) / 5
	all, finish := startResourceSampling(c)

	sleepUntil(t, warm.Add(fifth))
	kills := killRoundRobin(c, []int{2, 3, 4}, warm.Add(4*fifth))
	sleepUntil(t, start.Add(*soakFlag))
	ended := time.Now()
	finish()
	l.finish()

	t.Logf("%v, %d kills: %d writes acknowledged, %d failed", *soakFlag, kills, l.acked.Load(), l.failed.Load())
	if n := l.failed.Load(); n > 0 {
		t.Errorf("%d writes failed for more than %v", n, retryTimeout)
	}
	table, grew := checkGrowth(c, all, warm, fifth, ended)
	t.Log(table)
	if grew {
		soakLeaked = true
		t.Errorf("a resource metric grew by more than %.0f %% plus its slack", (maxGrowth-1)*100)
	}
	awaitNoHints(c, cl, ended)
	t.Logf("every owner holds the same versions of %d items", compareDisks(t, c, cl))
}

// killRoundRobin kills and restarts the nodes round-robin until the deadline, and returns the kill
// count.
func killRoundRobin(c *Cluster, nodes []int, until time.Time) (kills int) {
	for time.Until(until) > soakDowntime {
		i := nodes[kills%len(nodes)]
		c.Kill9(i)
		kills++
		time.Sleep(soakDowntime)
		c.Restart(i)
		time.Sleep(min(killEvery-soakDowntime, time.Until(until)))
	}
	return kills
}

// startResourceSampling samples the resource metrics of all nodes until finish is called.
func startResourceSampling(c *Cluster) (all []*resourceSeries, finish func()) {
	stop := make(chan struct{})
	var running sync.WaitGroup
	for _, i := range c.AllIndexes() {
		s := &resourceSeries{}
		all = append(all, s)
		running.Go(func() {
			ticker := time.NewTicker(sampleEvery)
			defer ticker.Stop()
			for {
				select {
				case <-stop:
					return
				case <-ticker.C:
					s.scrape(c.Node(i))
				}
			}
		})
	}
	finish = sync.OnceFunc(func() {
		close(stop)
		running.Wait()
	})
	c.t.Cleanup(finish)
	return all, finish
}

// scrape records one sample, unless the node is unreachable.
func (s *resourceSeries) scrape(n *Node) {
	m, err := probe.Metrics(context.Background(), n)
	if err != nil {
		return
	}
	row := make([]float64, len(resourceMetrics))
	for i, f := range resourceMetrics {
		row[i] = m[f.metric]
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.times, s.rows = append(s.times, time.Now()), append(s.rows, row)
}

// median returns the median of a metric in [from, to), or false if there are no samples.
func (s *resourceSeries) median(metricIndex int, from, to time.Time) (float64, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var values []float64
	for i, at := range s.times {
		if !at.Before(from) && at.Before(to) {
			values = append(values, s.rows[i][metricIndex])
		}
	}
	if len(values) == 0 {
		return 0, false
	}
	slices.Sort(values)
	return values[len(values)/2], true
}

// checkGrowth compares the first and last fifths of the run. It returns a table of results and whether
// any metric exceeded its limit. Missing samples count as growth.
func checkGrowth(
	c *Cluster, all []*resourceSeries, warm time.Time, fifth time.Duration, ended time.Time,
) (table string, grew bool) {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprint(w, "\nnode\tfigure\tfirst fifth\tlast fifth\tat most\tverdict\t\n")
	for i, s := range all {
		for n, f := range resourceMetrics {
			first, ok := s.median(n, warm, warm.Add(fifth))
			last, also := s.median(n, warm.Add(4*fifth), ended)
			limit, verdict := first*maxGrowth+f.slack, "flat"
			switch {
			case !ok || !also || first == 0:
				verdict, grew = "NO FIGURES", true
			case last > limit:
				verdict, grew = "GREW", true
			}
			_, _ = fmt.Fprintf(w, "%s\t%s\t%.0f\t%.0f\t%.0f\t%s\t\n",
				c.Node(i).Name, f.name, first/f.displayDivisor, last/f.displayDivisor, limit/f.displayDivisor, verdict)
		}
	}
	_ = w.Flush() // writing to a strings.Builder cannot fail
	return b.String(), grew
}
