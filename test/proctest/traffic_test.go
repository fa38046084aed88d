//go:build unix

package proctest

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/workload"
)

var (
	loadTimeFlag       = flag.Duration("load-time", 3*time.Second, "how long each phase of the tests under measured load lasts")
	enforceTargetsFlag = flag.Bool("strict-figures", false, "hold what is measured against what is promised of a machine that does nothing else")
)

// checkDuration logs a duration and its limit. It enforces the limit only with -strict-figures, because
// the machine may otherwise be busy.
func checkDuration(t testing.TB, what string, took, limit time.Duration) {
	t.Helper()
	t.Logf("%s after %v; the target is %v", what, took.Round(time.Millisecond), limit)
	if *enforceTargetsFlag && took > limit {
		t.Errorf("%s after %v, want %v at most", what, took, limit)
	}
}

const (
	// loadBucket keeps one version of each item, so that writes need not read first.
	loadBucket     = "load"
	numLoadKeys    = 4000
	loadValueBytes = 200 // bytes
	// opTimeout is the operation timeout. A slower operation counts as failed.
	opTimeout = time.Second
	// numLoadClients is how many clients share the load, each with connections of its own.
	numLoadClients = 16
)

// traffic generates strict-quorum operations, half of them reads, through the client library. A
// phase is either closed-loop (a fixed number of callers) or open-loop (a fixed arrival rate).
type traffic struct {
	t       testing.TB
	clients []*client.Client
	value   []byte
}

// opResult is the result of one operation. Latency is measured from the scheduled start, to avoid
// coordinated omission.
type opResult struct {
	start   time.Time
	latency time.Duration
	err     error
}

// loadPhase holds the samples from one period of traffic.
type loadPhase struct {
	samples  []opResult
	duration time.Duration
}

func newTraffic(c *Cluster) *traffic {
	c.t.Helper()
	tr := &traffic{t: c.t, value: make([]byte, loadValueBytes)}
	for range numLoadClients {
		tr.clients = append(tr.clients, c.Client())
	}
	b := client.Bucket{Name: loadBucket, N: 3, Conflict: client.ConflictLWW}
	if _, _, err := tr.clients[0].CreateBucket(context.Background(), b); err != nil {
		c.t.Fatal(err)
	}
	c.Within(WaitTimeout, "every item of the load can be written", func() bool {
		return tr.closedLoop(2*numLoadClients, time.Second).successRatio() > 0.99
	})
	return tr
}

// runOp performs one random read or write that was scheduled to start at due.
func (tr *traffic) runOp(caller int, due time.Time) opResult {
	ctx, cancel := context.WithDeadline(context.Background(), due.Add(opTimeout))
	defer cancel()
	cl := tr.clients[caller%len(tr.clients)]
	key := client.NewKey(fmt.Sprintf("load/%d", rand.IntN(numLoadKeys)), "")
	var err error
	if rand.IntN(2) == 0 {
		_, err = cl.Get(ctx, loadBucket, key, client.R(client.Quorum), client.Strict())
	} else {
		_, err = cl.Put(ctx, loadBucket, key, tr.value, client.W(client.Quorum), client.Strict())
	}
	return opResult{start: due, latency: time.Since(due), err: err}
}

// closedLoop runs a closed-loop load for d: each caller issues one operation at a time.
func (tr *traffic) closedLoop(callers int, d time.Duration) loadPhase {
	each := make([][]opResult, callers)
	var running sync.WaitGroup
	begun := time.Now()
	for i := range callers {
		running.Go(func() {
			for time.Since(begun) < d {
				each[i] = append(each[i], tr.runOp(i, time.Now()))
			}
		})
	}
	running.Wait()
	return loadPhase{samples: slices.Concat(each...), duration: time.Since(begun)}
}

// openLoop runs an open-loop load for d: operations start on schedule, regardless of how many are in
// flight. Only the operation timeout bounds that number.
func (tr *traffic) openLoop(perSecond float64, d time.Duration) loadPhase {
	var mu sync.Mutex
	var p loadPhase
	var running sync.WaitGroup
	begun := time.Now()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for n := 0; ; {
		passed := time.Since(begun)
		if passed >= d {
			break
		}
		for ; float64(n) < passed.Seconds()*perSecond; n++ {
			caller, due := n, begun.Add(time.Duration(float64(n)/perSecond*float64(time.Second)))
			running.Go(func() {
				s := tr.runOp(caller, due)
				mu.Lock()
				p.samples = append(p.samples, s)
				mu.Unlock()
			})
		}
		<-tick.C
	}
	p.duration = time.Since(begun)
	running.Wait()
	return p
}

// startedBetween returns the operations that started in [from, to).
func (p loadPhase) startedBetween(from, to time.Time) loadPhase {
	out := loadPhase{duration: to.Sub(from)}
	for _, s := range p.samples {
		if !s.start.Before(from) && s.start.Before(to) {
			out.samples = append(out.samples, s)
		}
	}
	return out
}

func (p loadPhase) numSucceeded() (n int) {
	for _, s := range p.samples {
		if s.err == nil && s.latency <= opTimeout {
			n++
		}
	}
	return n
}

// successRatio returns the fraction of operations that succeeded within the timeout.
func (p loadPhase) successRatio() float64 {
	return float64(p.numSucceeded()) / float64(max(1, len(p.samples)))
}

// rate returns the number of operations per second that succeeded within the timeout.
func (p loadPhase) rate() float64 { return float64(p.numSucceeded()) / p.duration.Seconds() }

// percentile returns the given latency quantile (0 to 1), including failed operations.
func (p loadPhase) percentile(share float64) time.Duration {
	if len(p.samples) == 0 {
		return 0
	}
	took := make([]time.Duration, len(p.samples))
	for i, s := range p.samples {
		took[i] = s.latency
	}
	slices.Sort(took)
	return took[min(int(share*float64(len(took))), len(took)-1)]
}

// errorSummary counts the failures by kind, with an example of each.
func (p loadPhase) errorSummary() string {
	counts := make(map[string]int)
	example := make(map[string]error)
	for _, s := range p.samples {
		if e, ok := errors.AsType[*client.Error](s.err); ok {
			kind := fmt.Sprint(e.Op, " ", e.Reason, " ", e.Code)
			counts[kind]++
			example[kind] = s.err
		}
	}
	text := ""
	for kind, n := range counts {
		text += fmt.Sprintf("\n    %d times %s, such as: %v", n, kind, example[kind])
	}
	return text
}

// checkErrorCodes fails the test on any error other than unavailability, overload or a timeout.
func (p loadPhase) checkErrorCodes(t testing.TB) {
	t.Helper()
	for _, s := range p.samples {
		if s.err == nil {
			continue
		}
		e, ok := errors.AsType[*client.Error](s.err)
		if !ok || e.Code != codes.Unavailable && e.Code != codes.ResourceExhausted && e.Code != codes.DeadlineExceeded {
			t.Errorf("got %v, want success, unavailability, overload or a timeout", s.err)
		}
	}
}

// checkAvailable writes and reads back 100 items at strict quorum, retrying to tolerate a busy machine.
func (tr *traffic) checkAvailable() {
	tr.t.Helper()
	cl, opts := tr.clients[0], []client.CallOption{client.Consistency(client.Quorum), client.Strict()}
	for i := range 100 {
		key, value := client.NewKey(fmt.Sprint("serves/", i), ""), []byte(strconv.Itoa(i))
		for deadline := time.Now().Add(WaitTimeout); ; {
			_, err := cl.Put(context.Background(), loadBucket, key, value, opts...)
			if err == nil {
				break
			}
			if time.Now().After(deadline) {
				tr.t.Fatalf("write %s: %v", key, err)
			}
		}
		ctx, cancel := context.WithTimeout(context.Background(), WaitTimeout)
		got, err := workload.ReadFinalState(ctx, cl,
			history.Key{Bucket: loadBucket, Partition: string(key.Partition)}, opts...)
		cancel()
		if err != nil || len(got) != 1 || got[0].Value != string(value) {
			tr.t.Fatalf("%s is %v, %v; want %q", key, got, err, value)
		}
	}
}

func (p loadPhase) String() string {
	return fmt.Sprintf("%d operations, %.3f %% in time, %.0f a second; p50 %v, p99 %v, longest %v", len(p.samples), 100*p.successRatio(), p.rate(),
		p.percentile(0.5).Round(10*time.Microsecond), p.percentile(0.99).Round(10*time.Microsecond), p.percentile(1).Round(time.Millisecond))
}

// median returns the median, or the lower middle value if the count is even.
func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return sorted[(len(sorted)-1)/2]
}
