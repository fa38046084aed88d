package coordinator

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// fakeHandler counts the events that its requestLoop delivers. Its fields have no lock of their
// own, so the race detector verifies that the loop serializes the callbacks.
type fakeHandler struct {
	requestLoop
	outstandingAnswers, handledAnswers, abandonedAnswers, slowEvents int
	requiredAnswers                                                  int // answers required before replying
	replyErr                                                         error
	replyCount                                                       int
	done                                                             chan struct{}
}

func newFakeHandler(ctx context.Context, c *Coordinator, numAnswers, required int) *fakeHandler {
	l := &fakeHandler{outstandingAnswers: numAnswers, requiredAnswers: required, done: make(chan struct{})}
	l.begin(ctx, c, l)
	l.numInFlight = numAnswers
	return l
}

func (l *fakeHandler) onAnswer(ev event) {
	l.outstandingAnswers--
	l.handledAnswers++
	if errors.Is(ev.err, ErrClosed) {
		l.abandonedAnswers++
	}
}

func (l *fakeHandler) onSlow(int)                    { l.slowEvents++ }
func (l *fakeHandler) stalledLocally() bool          { return false }
func (l *fakeHandler) checkOutcome() (bool, error)   { return l.handledAnswers >= l.requiredAnswers, nil }
func (l *fakeHandler) quorumError(cause error) error { return cause }
func (l *fakeHandler) reply(err error)               { l.replyCount, l.replyErr = l.replyCount+1, err }
func (l *fakeHandler) finish()                       { close(l.done) }

func (l *fakeHandler) failureEventsForInFlight() []event {
	out := make([]event, l.outstandingAnswers)
	for i := range out {
		out[i].err = ErrClosed
	}
	return out
}

// TestRequestLoopHandlesEachAnswerOnce checks that each answer is handled once, by one goroutine at
// a time, whether it arrives before or after the request loop becomes idle.
func TestRequestLoopHandlesEachAnswerOnce(t *testing.T) {
	c := newTestCoordinator(testOptions{})
	defer c.Close()
	const numAnswers = 8
	for round := range 2000 {
		l := newFakeHandler(t.Context(), c, numAnswers, round%(numAnswers+1))
		var senders sync.WaitGroup
		for i := range numAnswers {
			senders.Go(func() { l.postEvent(event{replica: i}) })
		}
		l.processEvents()
		senders.Wait()
		<-l.done
		if l.handledAnswers != numAnswers || l.abandonedAnswers != 0 || l.replyCount != 1 || l.replyErr != nil {
			t.Fatalf("round %d: handled %d of %d, %d lost, replied %d times with %v",
				round, l.handledAnswers, numAnswers, l.abandonedAnswers, l.replyCount, l.replyErr)
		}
		l.postEvent(event{}) // a duplicate after the loop has finished
		if l.handledAnswers != numAnswers {
			t.Fatal("handled an event after the loop finished")
		}
	}
	if len(c.timeouts) != 0 {
		t.Errorf("%d requests are still tracked for timeouts", len(c.timeouts))
	}
}

// TestRequestLoopDuringClose checks that Close fails outstanding messages, whether the request
// loop is active or idle.
func TestRequestLoopDuringClose(t *testing.T) {
	for round := range 500 {
		c := newTestCoordinator(testOptions{})
		if err := c.beginRequest(); err != nil {
			t.Fatal(err)
		}
		l := newFakeHandler(t.Context(), c, 3, 1+round%3)
		c.runningWork.Done()
		var others sync.WaitGroup
		others.Go(func() { l.postEvent(event{}) })
		others.Go(c.Close)
		l.processEvents()
		others.Wait() // Close waits for the loop to finish
		<-l.done
		if l.handledAnswers != 3 || l.abandonedAnswers == 0 || l.replyCount != 1 {
			t.Fatalf("round %d: handled %d of 3, %d lost, replied %d times",
				round, l.handledAnswers, l.abandonedAnswers, l.replyCount)
		}
	}
}

// TestRequestLoopTimeouts checks that a replica becomes slow when its timer expires, that the caller is
// answered on deadline or cancellation, and that outstanding messages are abandoned later.
func TestRequestLoopTimeouts(t *testing.T) {
	for _, c := range []struct {
		name        string
		cancelAfter time.Duration // when the caller cancels; 0 means never
		want        error
		after       time.Duration
	}{
		{"deadline", 0, context.DeadlineExceeded, time.Second},
		{"canceled", 310 * time.Millisecond, context.Canceled, 310*time.Millisecond + cancelPollInterval},
	} {
		t.Run(c.name, func(t *testing.T) {
			withFakeTime(t, func(t *testing.T) {
				coord := newTestCoordinator(testOptions{})
				defer coord.Close()
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if c.cancelAfter > 0 {
					time.AfterFunc(c.cancelAfter, cancel)
				}
				begun := time.Now()
				l := newFakeHandler(ctx, coord, 2, 1)
				l.startSlowTimer(1, 20*time.Millisecond)
				l.startSlowTimer(0, 10*time.Millisecond)
				l.processEvents()
				time.Sleep(15 * time.Millisecond)
				synctest.Wait()
				l.mu.Lock() // the loop is idle, and takes mu before it resumes
				if l.slowEvents != 1 || l.replyCount != 0 {
					t.Errorf("%d replicas are slow, and the loop has replied %d times", l.slowEvents, l.replyCount)
				}
				l.mu.Unlock()
				time.Sleep(c.after - time.Since(begun) + time.Millisecond)
				synctest.Wait()
				l.mu.Lock()
				if l.slowEvents != 2 || l.replyCount != 1 || !errors.Is(l.replyErr, c.want) || l.handledAnswers != 0 {
					t.Errorf("%d replicas are slow, and the loop has replied %d times with %v",
						l.slowEvents, l.replyCount, l.replyErr)
				}
				l.mu.Unlock()
				<-l.done
				if took := time.Since(begun); l.abandonedAnswers != 2 || took < lateReplyTimeout ||
					took > lateReplyTimeout+cancelPollInterval {
					t.Errorf("%d answers were abandoned after %v", l.abandonedAnswers, took)
				}
			})
		})
	}
}

// TestFallbackAfterReply makes an owner reject a write that has already succeeded, so that a
// fallback is used. The request loop waits for the fallback without a slow timer, because the reply
// has been sent.
func TestFallbackAfterReply(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("k", 3)
		nodes[3].delay = 10 * time.Millisecond
		replicas := nodes[0].replicas()
		write := replicas.write
		replicas.write = func(ctx context.Context, id ring.NodeID, req WriteRequest, done func(error)) {
			if id == nodes[2].id {
				time.AfterFunc(60*time.Millisecond, func() { done(errDown) })
				return
			}
			write(ctx, id, req, done)
		}
		coord := newTestCoordinator(testOptions{Cluster: nodes[0].clusterView(), Replicas: replicas})
		defer coord.Close()
		put, err := coord.Put(t.Context(), PutRequest{Item: item, Group: 3, W: 2, Write: causal.Write{RequestID: causal.RequestID{1}, Value: []byte("v")}})
		if err != nil || put.Received != 2 {
			t.Fatalf("%+v, %v", put.Count, err)
		}
		time.Sleep(100 * time.Millisecond)
		synctest.Wait()
		if got := sortedValues(nodes[3].state(item)); len(got) != 1 ||
			!slices.Contains(nodes[3].hintTargets(item), nodes[2].id) {
			t.Errorf("the fallback has %v, and hints for %v", got, nodes[3].hintTargets(item))
		}
	})
}
