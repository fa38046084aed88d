package client_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/callopts"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// clockOffset is the nodes' default --max-clock-offset.
const clockOffset = 500 * time.Millisecond

var errUnproven = func() error {
	st, _ := status.New(codes.FailedPrecondition, "unproven").WithDetails(&errdetails.ErrorInfo{
		Domain: "starling", Reason: "REQUEST_TOO_OLD", Metadata: map[string]string{"unproven": "true", "evicted": "true"},
	})
	return st.Err()
}()

// seenAttempt is a write request as a node receives it. A batch is described by its first item.
type seenAttempt struct {
	at      time.Time
	id      client.RequestID
	attempt pb.Attempt
	options *pb.WriteOptions
}

// expiry returns the end of the attempt's promise, or the zero time.
func (a seenAttempt) expiry() time.Time {
	switch {
	case a.options.GetExpiresMs() != 0:
		return time.UnixMilli(a.options.GetExpiresMs())
	case a.attempt == pb.Attempt_ATTEMPT_FIRST:
		return time.UnixMilli(a.id.DefaultExpiry())
	}
	return time.Time{}
}

func (a seenAttempt) lifetime() time.Duration {
	return a.expiry().Sub(a.at).Round(5 * time.Millisecond)
}

// attemptLog records the write requests that a cluster receives.
type attemptLog struct {
	mu   sync.Mutex
	seen []seenAttempt
}

func (l *attemptLog) list() []seenAttempt {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.seen)
}

// scriptWrites treats the next write requests as the answers say, with delays that count from their arrival. It executes
// all later ones.
func scriptWrites(cluster *memcluster.Cluster, answers ...answer) *attemptLog {
	log := new(attemptLog)
	cluster.Intercept(func(ctx context.Context, _ string, request any) error {
		a := seenAttempt{at: time.Now()}
		var id []byte
		switch r := request.(type) {
		case *pb.PutRequest:
			if r.GetBucket() == "" { // an item of a batch
				return nil
			}
			id, a.attempt, a.options = r.GetRequestId(), r.GetAttempt(), r.GetOptions()
		case *pb.DeleteRequest:
			id, a.attempt, a.options = r.GetRequestId(), r.GetAttempt(), r.GetOptions()
		case *pb.GuaranteedRequest:
			id, a.attempt, a.options = r.GetPut().GetRequestId(), r.GetPut().GetAttempt(), r.GetPut().GetOptions()
		case *pb.TouchRequest:
			id, a.options = r.GetRequestId(), r.GetOptions()
		case *pb.BatchPutRequest:
			id, a.attempt, a.options = r.GetItems()[0].GetRequestId(), r.GetItems()[0].GetAttempt(), r.GetOptions()
		case *pb.BatchDeleteRequest:
			id, a.attempt, a.options = r.GetItems()[0].GetRequestId(), r.GetItems()[0].GetAttempt(), r.GetOptions()
		case *pb.DeleteRangeRequest:
			if len(r.GetResumeToken()) == 0 { // it only fetches the first token
				return nil
			}
			a.options = r.GetOptions()
		default:
			return nil
		}
		copy(a.id[:], id)
		log.mu.Lock()
		n := len(log.seen)
		log.seen = append(log.seen, a)
		log.mu.Unlock()
		if n >= len(answers) {
			return nil
		}
		for answers[n].delay < 0 && len(log.list()) == n+1 && ctx.Err() == nil {
			time.Sleep(10 * time.Millisecond)
		}
		select {
		case <-time.After(answers[n].delay):
			return answers[n].err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	return log
}

var (
	silence          = answer{delay: time.Hour} // the answer of a frozen node
	afterNextAttempt = answer{delay: -1}        // executes a request once the next one has arrived
)

var promiseKey = client.NewKey("k", "")

// promisingWrite is a call that needs a proof in the bucket "lww". id is zero or the caller's request ID.
type promisingWrite func(ctx context.Context, c *client.Client, id client.RequestID, opts ...client.CallOption) error

var writesWithID = map[string]promisingWrite{
	"put": func(ctx context.Context, c *client.Client, id client.RequestID, opts ...client.CallOption) error {
		return errorOf(c.Put(ctx, "lww", promiseKey, nil, append(opts, client.WithRequestID(id))...))
	},
	"set in a session": func(ctx context.Context, c *client.Client, id client.RequestID, opts ...client.CallOption) error {
		return errorOf(c.Set(ctx, "lww", promiseKey, nil, append(opts, client.WithRequestID(id), client.InSession(c.NewSession()))...))
	},
	"delete": func(ctx context.Context, c *client.Client, id client.RequestID, opts ...client.CallOption) error {
		return errorOf(c.Delete(ctx, "lww", promiseKey, append(opts, client.WithRequestID(id))...))
	},
	"touch": func(ctx context.Context, c *client.Client, id client.RequestID, opts ...client.CallOption) error {
		return errorOf(c.Touch(ctx, "lww", promiseKey, time.Hour, append(opts, client.WithRequestID(id))...))
	},
	"batch put": func(ctx context.Context, c *client.Client, id client.RequestID, opts ...client.CallOption) error {
		return c.BatchPut(ctx, "lww", []client.PutItem{{Key: promiseKey, RequestID: id}}, opts...)[0].Err
	},
	"batch delete": func(ctx context.Context, c *client.Client, id client.RequestID, opts ...client.CallOption) error {
		return c.BatchDeleteItems(ctx, "lww", []client.DeleteItem{{Key: promiseKey, RequestID: id}}, opts...)[0].Err
	},
}

// promiseCase is one kind of write, with a new client and an item that has a value.
type promiseCase struct {
	*testing.T
	name    string
	cluster *memcluster.Cluster
	client  *client.Client
	write   promisingWrite
}

func forEachWrite(t *testing.T, test func(p *promiseCase)) {
	testOverlaps(t, func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client) {
		for name, write := range writesWithID {
			if _, err := open().Put(t.Context(), "lww", promiseKey, nil); err != nil {
				t.Fatal(err)
			}
			test(&promiseCase{t, name, cluster, open(), write})
		}
	})
}

// run makes the call, which must succeed, and returns its attempts.
func (p *promiseCase) run(id client.RequestID, answers []answer, opts ...client.CallOption) []seenAttempt {
	p.Helper()
	log := scriptWrites(p.cluster, answers...)
	if err := p.write(p.Context(), p.client, id, opts...); err != nil {
		p.Fatalf("%s: %v", p.name, err)
	}
	return log.list()
}

func (p *promiseCase) newID() client.RequestID {
	id, err := p.client.NewRequestID()
	if err != nil {
		p.Fatal(err)
	}
	return id
}

// wantOutwaited checks that the call has returned just after expiry has passed on the slowest possible clock.
func (p *promiseCase) wantOutwaited(expiry time.Time) {
	p.Helper()
	if late := time.Since(expiry.Add(clockOffset)); late <= 0 || late > 10*time.Millisecond {
		p.Errorf("%s returned %v after the expiry plus the clock offset, want 1 to 10 ms", p.name, late)
	}
}

func (p *promiseCase) wantNoWait(last seenAttempt) {
	p.Helper()
	if took := time.Since(last.at); took > 50*time.Millisecond {
		p.Errorf("%s returned %v after its last attempt, want no wait", p.name, took)
	}
}

func (p *promiseCase) wantLifetimes(attempts []seenAttempt, millis ...int64) {
	p.Helper()
	var got []int64
	for _, a := range attempts {
		got = append(got, a.lifetime().Milliseconds())
		if a.id != attempts[0].id {
			p.Errorf("%s changed its request ID from %v to %v", p.name, attempts[0].id, a.id)
		}
	}
	if !slices.Equal(got, millis) {
		p.Errorf("%s promised %v ms, want %v", p.name, got, millis)
	}
}

var generatedID client.RequestID

func TestPromptWriteWaitsForNothing(t *testing.T) {
	forEachWrite(t, func(p *promiseCase) {
		attempts := p.run(generatedID, nil)
		p.wantLifetimes(attempts, 500)
		p.wantNoWait(attempts[0])
		if named := attempts[0].options.GetExpiresMs() != 0; p.name == "put" && named || p.name == "delete" && !named {
			p.Errorf("%s has named its expiry: %t; only a write that can be optimistic needs to", p.name, named)
		}
	})
}

func TestSuccessOutwaitsEarlierAttempt(t *testing.T) {
	for _, lost := range []answer{soon(errUnknown), soon(status.Error(codes.Unavailable, "the connection broke")), silence} {
		forEachWrite(t, func(p *promiseCase) {
			attempts := p.run(generatedID, []answer{lost}, client.Timeout(1500*time.Millisecond))
			p.wantLifetimes(attempts, 500, 500)
			p.wantOutwaited(attempts[0].expiry())
		})
	}
}

func TestSuccessOutwaitsLaterAttempt(t *testing.T) {
	forEachWrite(t, func(p *promiseCase) {
		attempts := p.run(generatedID, []answer{afterNextAttempt, silence}, client.Timeout(10*time.Second))
		if len(attempts) != 2 {
			p.Fatalf("%s made %d attempts, want 2", p.name, len(attempts))
		}
		p.wantOutwaited(attempts[1].expiry())
	})
}

func TestDeadlineDuringWaitLeavesOutcomeUnknown(t *testing.T) {
	forEachWrite(t, func(p *promiseCase) {
		log := scriptWrites(p.cluster, soon(errUnknown))
		err := p.write(p.Context(), p.client, generatedID, client.Timeout(900*time.Millisecond))
		e, _ := errors.AsType[*client.Error](err)
		if !errors.Is(err, client.ErrOutcomeUnknown) || !errors.Is(err, context.DeadlineExceeded) || e.RequestID != log.list()[0].id {
			p.Errorf("%s: got %#v, want an unknown outcome at the deadline, with the request ID", p.name, err)
		}
	})
}

func TestUnprovenAttemptDoublesTheLifetime(t *testing.T) {
	forEachWrite(t, func(p *promiseCase) {
		attempts := p.run(generatedID, []answer{{100 * time.Millisecond, errUnproven}, soon(errUnproven)}, client.Timeout(time.Minute))
		p.wantLifetimes(attempts, 500, 1000, 2000)
		p.wantNoWait(attempts[2])

		log := scriptWrites(p.cluster, slices.Repeat([]answer{soon(errUnproven)}, 100)...)
		err := p.write(p.Context(), p.client, generatedID)
		if attempts = log.list(); !errors.Is(err, client.ErrTooOld) || errors.Is(err, client.ErrOutcomeUnknown) ||
			len(attempts) != client.DefaultTries {
			p.Errorf("%s: got %v after %d attempts, want a rejection after %d", p.name, err, len(attempts), client.DefaultTries)
		}
	})
}

func TestUnprovenAttemptsNeedNoRetryBudget(t *testing.T) {
	testOverlaps(t, func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client) {
		p := &promiseCase{t, "put", cluster, open(), writesWithID["put"]}
		for range 100 {
			p.run(generatedID, []answer{{err: errUnproven}, {err: errUnproven}})
		}
	})
}

func TestDeclaredFirstAttemptHasFixedLifetime(t *testing.T) {
	forEachWrite(t, func(p *promiseCase) {
		id := p.newID()
		time.Sleep(3 * time.Second)
		attempts := p.run(id, []answer{soon(errUnproven), soon(errUnknown)}, client.WithAttempt(client.FirstAttempt))
		p.wantLifetimes(attempts, 500, 500, 500)
		p.wantOutwaited(attempts[1].expiry())
	})
}

func TestDeclaredRetryOutwaitsEarlierCall(t *testing.T) {
	forEachWrite(t, func(p *promiseCase) {
		id, retry := p.newID(), client.WithAttempt(client.RetryAttempt)
		time.Sleep(3 * time.Second)
		attempts := p.run(id, nil, retry)
		p.wantLifetimes(attempts, 500)
		p.wantOutwaited(attempts[0].at.Add(causal.PromiseLifetime))
	})
	forEachWrite(t, func(p *promiseCase) { // the earlier call has lengthened its promise
		log := scriptWrites(p.cluster, soon(errUnproven), soon(errUnproven), soon(errUnknown), soon(errRejected))
		err := p.write(p.Context(), p.client, generatedID, client.Timeout(time.Minute))
		if !errors.Is(err, client.ErrOutcomeUnknown) {
			p.Fatalf("%s: got %v, want an unknown outcome", p.name, err)
		}
		lost := log.list()[2]
		p.run(lost.id, nil, client.WithAttempt(client.RetryAttempt))
		p.wantOutwaited(lost.expiry())
	})
}

func TestUndeclaredIDPromisesNothing(t *testing.T) {
	forEachWrite(t, func(p *promiseCase) {
		for _, a := range p.run(p.newID(), []answer{soon(errUnknown)}) {
			if !a.expiry().IsZero() {
				p.Errorf("%s promised %v", p.name, a.lifetime())
			}
		}
		log := scriptWrites(p.cluster, slices.Repeat([]answer{soon(errUnproven)}, 100)...)
		if err := p.write(p.Context(), p.client, p.newID()); !errors.Is(err, client.ErrOutcomeUnknown) || len(log.list()) != 2 {
			p.Errorf("%s: got %v after %d attempts, want an unknown outcome after asking 2 nodes", p.name, err, len(log.list()))
		}
	})
}

func openGateway(t *testing.T, cluster *memcluster.Cluster) *client.Client {
	conn, err := grpc.NewClient("passthrough:///"+cluster.Addrs()[0],
		grpc.WithContextDialer(cluster.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return client.Gateway(conn)
}

func TestGatewayNeverPromisesForCallersID(t *testing.T) {
	for _, declared := range []client.Attempt{0, client.FirstAttempt, client.RetryAttempt} {
		forEachWrite(t, func(p *promiseCase) {
			p.client = openGateway(p.T, p.cluster)
			id := p.newID()
			time.Sleep(200 * time.Millisecond)
			for _, a := range p.run(id, []answer{soon(errUnknown)}, client.WithAttempt(declared)) {
				if a.options.GetExpiresMs() != 0 {
					p.Errorf("%s promised %v for the attempt %d", p.name, a.lifetime(), declared)
				}
			}
		})
	}
}

func TestGatewayRelaysPromise(t *testing.T) {
	forEachWrite(t, func(p *promiseCase) {
		gateway, expiry := openGateway(p.T, p.cluster), time.UnixMilli(time.Now().UnixMilli()+800)
		relay := &callopts.Relay{ExpiresMillis: expiry.UnixMilli()}
		ctx := callopts.WithRelay(p.Context(), relay)
		log := scriptWrites(p.cluster, soon(errUnknown))
		if err := p.write(ctx, gateway, p.newID()); err != nil {
			p.Fatalf("%s: %v", p.name, err)
		}
		p.wantOutwaited(expiry)
		if got := log.list(); len(got) != 2 || !got[0].expiry().Equal(expiry) || !got[1].expiry().Equal(expiry) {
			p.Errorf("%s sent %v, want 2 attempts that expire at %v", p.name, got, expiry)
		}
		now, offset, _ := relay.Settle()
		if behind := time.Now().UnixMilli() - now; behind < 0 || behind > 2 || offset != clockOffset.Milliseconds() {
			p.Errorf("%s relayed a time that is %d ms behind, and the offset %d", p.name, behind, offset)
		}

		log = scriptWrites(p.cluster, soon(errUnproven))
		if err := p.write(ctx, gateway, p.newID()); err == nil || errors.Is(err, client.ErrOutcomeUnknown) || len(log.list()) != 1 {
			p.Errorf("%s: got %v after %d attempts, want the rejection of the first", p.name, err, len(log.list()))
		}
	})
}

func TestWriteWithoutSettleDoesNotWait(t *testing.T) {
	testOverlaps(t, func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client) {
		p := &promiseCase{T: t, name: "put", cluster: cluster, client: open()}
		log := scriptWrites(cluster, soon(errUnknown))
		mustPut(t, p.client, promiseKey, "a sibling replaces nothing")
		p.wantNoWait(log.list()[1])
	})
}

func TestTouchOutwaitsAttemptOfEarlierTry(t *testing.T) {
	forEachWrite(t, func(p *promiseCase) {
		if p.name == "touch" {
			attempts := p.run(generatedID, []answer{soon(errUnknown), soon(rejection(pb.Reason_REASON_PRECONDITION_FAILED))})
			p.wantOutwaited(attempts[0].expiry())
		}
	})
}

// A lost attempt that arrives after the call has returned must find the success of a later try.
func TestLostAttemptOfEarlierTryKeepsALaterTTL(t *testing.T) {
	testOverlaps(t, func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client) {
		c, ctx := open(), t.Context()
		conn, err := grpc.NewClient("passthrough:///"+cluster.Addrs()[0],
			grpc.WithContextDialer(cluster.DialDirect), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for _, name := range []string{bucket, "lww", "linear"} {
			var lost *pb.TouchRequest
			answers := []error{errUnknown, rejection(pb.Reason_REASON_PRECONDITION_FAILED)}
			cluster.Intercept(func(_ context.Context, _ string, request any) (err error) {
				if touch, ok := request.(*pb.TouchRequest); ok && len(answers) > 0 {
					lost, err, answers = cmp.Or(lost, proto.CloneOf(touch)), answers[0], answers[1:]
				}
				return err
			})
			_, setErr := c.Set(ctx, name, promiseKey, nil)
			touched, touchErr := c.Touch(ctx, name, promiseKey, time.Hour)
			if err := errors.Join(setErr, touchErr, errorOf(c.Persist(ctx, name, promiseKey))); err != nil {
				t.Fatal(err)
			}
			if keptID := bytes.Equal(lost.GetRequestId(), touched.Written.RequestID[:]); keptID != (name != "linear") {
				t.Errorf("%s: the second try kept the request ID: %t", name, keptID)
			}
			_, lateErr := pb.NewKVClient(conn).Touch(ctx, lost)
			if got, err := c.Get(ctx, name, promiseKey); err != nil || !got.Versions[0].Expires.IsZero() {
				t.Errorf("%s: after the lost attempt returned %v, got %+v and %v, want no expiry", name, lateErr, got, err)
			}
		}
	})
}

func TestRangeDeleteOutwaitsLostPage(t *testing.T) {
	testOverlaps(t, func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client) {
		p := &promiseCase{t, "delete range", cluster, open(), writesWithID["put"]}
		p.run(generatedID, nil)
		p.write = func(ctx context.Context, c *client.Client, _ client.RequestID, opts ...client.CallOption) error {
			return errorOf(c.DeleteRange(ctx, "lww", promiseKey.Partition, client.RangeDelete{}, opts...))
		}
		attempts := p.run(generatedID, []answer{soon(errUnproven), soon(errUnknown)}, client.Timeout(time.Minute))
		p.wantLifetimes(attempts, 1000, 2000, 2000)
		p.wantOutwaited(attempts[1].expiry())

		p.client = openGateway(t, cluster)
		for _, a := range p.run(generatedID, nil) {
			if !a.expiry().IsZero() {
				t.Errorf("a gateway promised %v for a page that its caller may repeat", a.lifetime())
			}
		}
	})
}

// Only the item whose outcome was unknown must outwait the first request.
func TestBatchWithholdsOnlyRetriedItems(t *testing.T) {
	testOverlaps(t, func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client) {
		items := []client.PutItem{{Key: client.NewKey("k", "prompt")}, {Key: client.NewKey("k", "lost")}}
		for timeout, want := range map[time.Duration]error{900 * time.Millisecond: client.ErrOutcomeUnknown, 1100 * time.Millisecond: nil} {
			c := open()
			var once sync.Once
			cluster.Intercept(func(_ context.Context, _ string, request any) (err error) {
				if put, ok := request.(*pb.PutRequest); ok && string(put.GetKey().GetSortKey()) == "lost" {
					once.Do(func() { err = errUnknown })
				}
				return err
			})
			if got := c.BatchSet(t.Context(), "lww", items, client.Timeout(timeout)); got[0].Err != nil || !errors.Is(got[1].Err, want) {
				t.Errorf("within %v: got %v and %v, want nil and %v", timeout, got[0].Err, got[1].Err, want)
			}
		}
	})
}

func TestLargeBatchDeleteWaitsOnce(t *testing.T) {
	testOverlaps(t, func(t *testing.T, _ *memcluster.Cluster, open func() *client.Client) {
		p := &promiseCase{T: t, client: open()}
		items := make([]client.DeleteItem, 1100) // more chunks than may be in flight
		for i := range items {
			items[i] = client.DeleteItem{Key: client.NewKey("k", fmt.Sprint(i)), RequestID: p.newID()}
		}
		start := time.Now()
		for _, o := range p.client.BatchDeleteItems(t.Context(), "lww", items, client.WithAttempt(client.RetryAttempt)) {
			if o.Err != nil {
				t.Fatal(o.Err)
			}
		}
		if took := time.Since(start); took < time.Second || took > 1900*time.Millisecond {
			t.Errorf("the call took %v, want one wait of a second", took)
		}
	})
}

func TestWaitHoldsNoConcurrencySlot(t *testing.T) {
	testOverlaps(t, func(t *testing.T, _ *memcluster.Cluster, open func() *client.Client) {
		p := &promiseCase{T: t, client: open()}
		var waiting sync.WaitGroup
		start := time.Now()
		for i := range 100 {
			id := client.WithRequestID(p.newID())
			waiting.Go(func() {
				_, err := p.client.Put(t.Context(), "lww", client.NewKey(fmt.Sprint(i), ""), nil, id, client.WithAttempt(client.RetryAttempt))
				if took := time.Since(start); err != nil || took < time.Second || took > 1500*time.Millisecond {
					t.Errorf("got %v after %v, want success after a second", err, took)
				}
			})
		}
		waiting.Wait()
	})
}

func TestLifetimeFollowsTheDelay(t *testing.T) {
	forEachWrite(t, func(p *promiseCase) {
		if p.name != "put" && p.name != "batch put" {
			return
		}
		lifetimeAfter := func(numCalls int, delay time.Duration) (lifetime time.Duration) {
			for range numCalls + 1 {
				lifetime = p.run(generatedID, []answer{{delay: delay}}, client.Timeout(time.Minute))[0].lifetime()
			}
			return lifetime
		}
		p.client = openGateway(p.T, p.cluster) // it sends no second attempt beside a slow one
		if got := lifetimeAfter(1, 2*time.Second); got > 600*time.Millisecond {
			p.Errorf("%s promised %v after one slow call, want about 500ms", p.name, got)
		}
		if got := lifetimeAfter(10, 800*time.Millisecond); got < time.Second || got > 2*time.Second {
			p.Errorf("%s promised %v while requests take 800ms, want about twice that", p.name, got)
		}
		if got := lifetimeAfter(50, 0); got != causal.PromiseLifetime {
			p.Errorf("%s promised %v after the delay had ended, want 500ms", p.name, got)
		}
	})
}

func TestLifetimeIncludesUpload(t *testing.T) {
	testOverlaps(t, func(t *testing.T, cluster *memcluster.Cluster, open func() *client.Client) {
		p := &promiseCase{T: t, name: "put", cluster: cluster, client: open()}
		p.write = func(ctx context.Context, c *client.Client, id client.RequestID, opts ...client.CallOption) error {
			return errorOf(c.Put(ctx, "lww", promiseKey, make([]byte, 1<<20), append(opts, client.WithRequestID(id))...))
		}
		p.wantLifetimes(p.run(generatedID, nil), 750)
		p.wantLifetimes(p.run(p.newID(), nil, client.WithAttempt(client.FirstAttempt)), 500)
	})
}
