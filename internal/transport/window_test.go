package transport

import (
	"slices"
	"testing"
	"time"
)

// linkPhase is a period in which a link does not change.
type linkPhase struct {
	bytesPerSecond float64
	roundTrip      time.Duration
}

// sharedLink models senders that always have data, behind one FIFO queue of unlimited size.
type sharedLink struct {
	now, idleAt time.Time
	windows     []*window
	acks        []modelAck // in order of time
}

type modelAck struct {
	at     time.Time
	window *window
}

// run returns the share of the bandwidth that each window used, and the p95 of the queueing delay.
func (l *sharedLink) run(p linkPhase, d time.Duration) (shares []float64, p95 time.Duration) {
	shares = make([]float64, len(l.windows))
	var delays []time.Duration
	for end := l.now.Add(d); l.now.Before(end); {
		for i, w := range l.windows {
			for size := w.fragmentBytes(); w.trySend(size, l.now); {
				if l.idleAt.Before(l.now) {
					l.idleAt = l.now
				}
				delays = append(delays, l.idleAt.Sub(l.now))
				seconds := float64(size) / p.bytesPerSecond
				l.idleAt = l.idleAt.Add(time.Duration(seconds * float64(time.Second)))
				l.acks = append(l.acks, modelAck{l.idleAt.Add(p.roundTrip), w})
				shares[i] += seconds / d.Seconds()
			}
		}
		ack := l.acks[0]
		l.acks = l.acks[1:]
		if ack.at.After(l.now) {
			l.now = ack.at
		}
		ack.window.acknowledge(1, l.now)
	}
	slices.Sort(delays)
	return shares, delays[len(delays)*95/100]
}

func TestWindowsShareALink(t *testing.T) {
	const ms = time.Millisecond
	thin := linkPhase{10 * megabit, 150 * ms}
	for name, test := range map[string]struct {
		senders       int
		before, after linkPhase
		maxDelay      time.Duration
	}{
		"one sender":      {1, thin, thin, 100 * ms},
		"nine senders":    {9, thin, thin, 100 * ms},
		"very thin":       {3, linkPhase{megabit, 150 * ms}, linkPhase{megabit, 150 * ms}, 150 * ms},
		"thin and short":  {9, linkPhase{20 * megabit, ms}, linkPhase{20 * megabit, ms}, 100 * ms},
		"fat":             {1, linkPhase{150 * megabit, 150 * ms}, linkPhase{150 * megabit, 150 * ms}, 100 * ms},
		"bandwidth falls": {3, linkPhase{100 * megabit, 150 * ms}, thin, 100 * ms},
		"bandwidth rises": {3, thin, linkPhase{100 * megabit, 150 * ms}, 100 * ms},
		"longer route":    {3, linkPhase{10 * megabit, 10 * ms}, thin, 100 * ms},
	} {
		l := &sharedLink{now: time.Unix(3, 0)}
		for range test.senders { // each sender finds the queue of the earlier ones
			l.windows = append(l.windows, new(newWindow()))
			l.run(test.before, 4*time.Second)
		}
		l.run(test.after, 40*time.Second)
		shares, p95 := l.run(test.after, 2*time.Minute)
		total := 0.0
		for _, share := range shares {
			total += share
		}
		t.Logf("%s: %.0f%% of the link, shares %.2f, p95 delay %v", name, 100*total, shares, p95)
		if total < 0.9 || p95 > test.maxDelay || slices.Min(shares) < total/float64(test.senders)/3 {
			t.Errorf("%s: want 90%% of the link, similar shares and a delay of at most %v", name, test.maxDelay)
		}
	}
}

func TestBaseRoundTripForgetsOldRoutes(t *testing.T) {
	for pause, want := range map[time.Duration]time.Duration{drainPeriod: time.Millisecond, 2 * drainPeriod: time.Second} {
		var b baseRoundTrip
		start := time.Unix(0, 0)
		b.observe(time.Millisecond, start)
		b.observe(time.Second, start.Add(pause))
		if b.get() != want {
			t.Errorf("after %v: %v, want %v", pause, b.get(), want)
		}
	}
}
