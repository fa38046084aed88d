package sim

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/transaction"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

// TestTransactionRules has one script for each rule of the transaction commit protocol. Each script
// forces an interleaving that would give a wrong result without its rule.
func TestTransactionRules(t *testing.T) {
	long.Test(t)
	for name, run := range transactionScripts {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := &txnScript{T: t}
				zones := []string{"default"}
				if name == "query-of-locked-item" {
					zones = []string{"a", "b", "c"} // a leaf hash comes from a second replica
				}
				cluster := memcluster.StartWithOptions(t, func(o *node.Options) {
					o.WrapRegisters = func(r transaction.Registers) transaction.Registers { s.Registers = r; return s }
				}, zones...)
				var err error
				s.c, err = client.Open(t.Context(), cluster.Addrs(), client.DialWith(cluster.Dial))
				s.must(nil, err)
				defer s.c.Close()
				s.conn, err = grpc.NewClient("passthrough:///"+cluster.Addrs()[0], grpc.WithContextDialer(cluster.Dial),
					grpc.WithTransportCredentials(insecure.NewCredentials()))
				s.must(nil, err)
				defer s.conn.Close()
				b, _, err := s.c.CreateBucket(t.Context(), client.Bucket{Name: payer.Bucket, Conflict: client.ConflictLinearizable})
				s.must(nil, err)
				s.bucketID, s.tx = b.ID, s.c.Transactions()
				s.must(nil, s.setPayer("100"))
				run(s)
			})
		})
	}
}

var (
	payer = client.ItemRef{Bucket: "accounts", Key: client.NewKey("payer", "")}
	payee = client.ItemRef{Bucket: "accounts", Key: client.NewKey("payee", "")}

	errInjected = errors.New("injected message loss")
)

var transactionScripts = map[string]func(s *txnScript){
	"read-while-locking": func(s *txnScript) {
		s.interceptOnce("lock payer", func(send func() error) error {
			defer s.wantValue(payer, "100")
			return send()
		})
		s.mustPay()
	},
	"write-to-checked-item": func(s *txnScript) {
		s.beforeStep("commit", func() {
			s.wantErr(s.setPayer("0", client.Timeout(time.Second)), client.ErrTransactionConflict)
		})
		s.must(s.tx.Write(s.Context(), []client.Action{payer.Check(client.IfAtLeast(100)), payee.Add(1)}))
	},
	"delayed-lock": func(s *txnScript) {
		var resend func() error
		s.interceptOnce("lock payee", func(send func() error) error { resend = send; return send() })
		s.mustPay()
		s.must(nil, resend())
		s.wantValue(payee, "10")
	},
	"lost-lock": func(s *txnScript) {
		s.failStep("lock payee")
		s.wantErr(s.pay(10), client.ErrUnavailable)
		s.wantValue(payer, "100")
	},
	"commit-after-abort": func(s *txnScript) {
		s.beforeStep("commit", func() { s.wantErr(s.setPayer("5"), nil) })
		s.wantErr(s.pay(10), client.ErrPrecondition)
		s.wantValue(payee, "")
	},
	"abort-after-commit": func(s *txnScript) {
		aborting, committed := make(chan struct{}, 16), make(chan struct{})
		s.hooks.Store("abort", stepHook(func(send func() error) error { aborting <- struct{}{}; <-committed; return send() }))
		s.interceptOnce("commit", func(send func() error) error {
			<-aborting
			defer time.Sleep(time.Second)
			defer close(committed)
			return send()
		})
		id, err := s.c.NewRequestID()
		s.must(nil, err)
		ctx, cancel := context.WithTimeout(s.Context(), 30*time.Second)
		defer cancel()
		s.must(pb.NewTransactionsClient(s.conn).Transact(ctx, &pb.TransactRequest{RequestId: id[:], Actions: []*pb.TransactAction{
			{Bucket: payer.Bucket, Key: &pb.ItemKey{PartitionKey: payer.Key.Partition}, Write: &pb.TransactAction_Add{Add: -10}},
			{Bucket: payee.Bucket, Key: &pb.ItemKey{PartitionKey: payee.Key.Partition}, Write: &pb.TransactAction_Add{Add: 10}},
		}}))
		s.wantValue(payer, "90")
		s.wantValue(payee, "10")
	},
	"lost-commit-reply": func(s *txnScript) {
		s.interceptOnce("commit", func(send func() error) error { return errors.Join(send(), errInjected) })
		s.mustPay()
	},
	"lock-of-earlier-attempt": func(s *txnScript) {
		s.tx = s.tx.WithToken("order")
		s.interceptOnce("release payee", func(func() error) error { return errInjected })
		s.wantErr(s.pay(101), client.ErrPrecondition)
		s.must(s.tx.Write(s.Context(), []client.Action{payer.Add(1)}))
		s.wantValue(payee, "")
	},
	"delayed-release": func(s *txnScript) {
		s.interceptOnce("release payee", func(send func() error) error {
			s.beforeStep("commit", func() { s.wantErr(send(), nil) })
			return send()
		})
		s.wantErr(s.pay(101), client.ErrPrecondition)
		s.mustPay()
	},
	"long-outage": func(s *txnScript) {
		heal := s.failStep("apply payee")
		s.must(nil, s.pay(10))
		time.Sleep(11 * time.Minute)
		heal()
		s.wantValue(payee, "10")
	},
	"delayed-request": func(s *txnScript) {
		id, err := s.c.NewRequestID()
		s.must(nil, err)
		s.wantErr(s.pay(101, client.WithRequestID(id)), client.ErrPrecondition)
		s.must(nil, s.setPayer("200"))
		s.wantErr(s.pay(101, client.WithRequestID(id)), client.ErrPrecondition)
	},
	"condition-on-locked-item": func(s *txnScript) {
		s.payWithoutUnlock("apply payer")
		s.wantErr(s.setPayer("0", client.IfValue([]byte("90"))), nil)
	},
	"record-expires-during-read": func(s *txnScript) {
		s.payWithoutUnlock("apply payee")
		s.beforeStep("read record", func() { time.Sleep(12 * time.Minute) })
		ctx, cancel := context.WithTimeout(s.Context(), 30*time.Minute)
		defer cancel()
		got, err := pb.NewKVClient(s.conn).Get(ctx, &pb.GetRequest{Bucket: payee.Bucket, Key: &pb.ItemKey{PartitionKey: payee.Key.Partition}})
		s.must(nil, err)
		if v := got.GetVersions(); len(v) != 1 || string(v[0].GetValue()) != "10" {
			s.Errorf("payee has %v, want 10", v)
		}
	},
	"expiry-while-locked": func(s *txnScript) {
		s.must(nil, s.setPayer("100", client.TTL(time.Second)))
		s.beforeStep("commit", func() { time.Sleep(2 * time.Second); s.wantValue(payer, "100") })
		s.mustPay()
	},
	"expiry-after-read": func(s *txnScript) {
		s.must(nil, s.setPayer("100", client.TTL(time.Second)))
		read, err := s.c.Get(s.Context(), payer.Bucket, payer.Key)
		s.must(nil, err)
		time.Sleep(2 * time.Second)
		_, err = s.tx.Write(s.Context(), []client.Action{payer.Check(client.WithContext(read.Context)), payee.Add(1)})
		s.wantErr(err, client.ErrPrecondition)
	},
	"slow-without-contention": func(s *txnScript) {
		s.hooks.Store("commit", stepHook(func(send func() error) error { time.Sleep(10 * time.Second); return send() }))
		s.mustPay()
	},
	"overtaken-by-same-token": func(s *txnScript) {
		s.tx = s.tx.WithToken("order")
		s.beforeStep("lock payer", func() { s.wantErr(s.pay(100), nil) })
		s.wantErr(s.pay(100), nil)
		s.wantValue(payee, "100")
	},
	"late-retry": func(s *txnScript) {
		id, err := s.c.NewRequestID()
		s.must(nil, err)
		for _, want := range []error{nil, nil, client.ErrTooOld} {
			s.wantErr(s.pay(10, client.WithRequestID(id)), want)
			time.Sleep(6 * time.Minute)
		}
		s.wantValue(payee, "10")
	},
	"purge-while-locked": func(s *txnScript) {
		s.payWithoutUnlock("apply payee")
		state, err := s.Registers.Read(s.Context(), causal.ItemKey{Bucket: s.bucketID, Partition: payee.Key.Partition})
		if purged, _ := causal.Purge(state, causal.MaxHLC, causal.MaxHLC); err != nil || purged.Lock() == nil {
			s.Errorf("the lock of a committed write did not survive a purge: %v", err)
		}
	},
	"scan-of-locked-tombstone": func(s *txnScript) {
		s.payWithoutUnlock("apply payee")
		n := 0
		for page, err := range s.c.Scan(s.Context(), payee.Bucket, client.ScanOptions{}) {
			s.must(nil, err)
			n += len(page.Items)
		}
		if n != 2 {
			s.Errorf("the scan returned %d items, want 2", n)
		}
	},
	"batch-of-locked-item": func(s *txnScript) {
		s.payWithoutUnlock("apply payee")
		got := s.c.BatchGet(s.Context(), payee.Bucket, []client.Key{payee.Key})[0]
		if s.must(nil, got.Err); len(got.Result.Versions) != 1 {
			s.Errorf("the batch returned %v, want the committed value", got.Result.Versions)
		}
	},
	"query-of-locked-item": func(s *txnScript) {
		s.payWithoutUnlock("apply payee")
		n := 0
		for _, err := range client.Items(s.c.Query(s.Context(), payee.Bucket, payee.Key.Partition, client.Range{})) {
			s.must(nil, err)
			n++
		}
		if n != 1 {
			s.Errorf("the query returned %d items, want the committed one", n)
		}
	},
	"snapshot-of-recurring-values": func(s *txnScript) {
		// Move money to the payee only while the payee is being read. Consecutive read passes of
		// the snapshot then see equal values, although they count that money twice.
		s.must(nil, s.pay(0))
		gets := make([]coordinator.GetRequest, 2)
		for i, item := range []client.ItemRef{payer, payee} {
			gets[i].Item = causal.ItemKey{Bucket: s.bucketID, Partition: item.Key.Partition}
		}
		got, err := transaction.ReadSnapshot(s.Context(),
			&abaReader{s: s, sem: make(chan struct{}, 1), transfersLeft: 4}, gets)
		s.must(nil, err)
		if a, b := got[0].State.Versions[0].Value, got[1].State.Versions[0].Value; string(a) != "100" || string(b) != "0" {
			s.Errorf("the snapshot has the balances %s and %s", a, b)
		}
	},
}

// abaReader is a transaction.Reader that, for the first few reads of the payee, transfers money to
// the payee just before the read and back just after it.
type abaReader struct {
	s             *txnScript
	sem           chan struct{}
	transfersLeft int
}

func (r *abaReader) GetLinearizable(ctx context.Context, get coordinator.GetRequest) (coordinator.GetResult, error) {
	r.sem <- struct{}{}
	defer func() { <-r.sem }()
	if string(get.Item.Partition) == "payee" && r.transfersLeft > 0 {
		r.transfersLeft--
		r.s.wantErr(r.s.pay(10), nil)
		defer func() { r.s.wantErr(r.s.pay(-10), nil) }()
	}
	state, err := r.s.Registers.Read(ctx, get.Item)
	return coordinator.GetResult{State: state}, err
}

// txnScript intercepts the transaction steps of a real node.
type txnScript struct {
	*testing.T
	transaction.Registers
	c        *client.Client
	tx       client.Transactions
	bucketID uint64
	hooks    sync.Map // maps the results of txnStepName to stepHooks
	// conn is for requests that a script holds up. c would retry them, and the retry could hide a wrong result.
	conn *grpc.ClientConn
}

// stepHook intercepts a transaction step. Calling send performs the step; the hook may do so at any
// time, or never.
type stepHook func(send func() error) error

func txnStepName(item causal.ItemKey, c coordinator.Change) string {
	if c.TxnStep.Kind != coordinator.NoTransactionStep {
		return [...]string{"", "lock ", "lock ", "apply ", "release "}[c.TxnStep.Kind] + string(item.Partition)
	}
	var record peerpb.TransactionRecord
	if err := proto.Unmarshal(c.Write.Value, &record); err != nil {
		panic(err)
	}
	return [...]string{"abort", "begin", "commit", "finish"}[record.GetPhase()]
}

func (s *txnScript) intercept(step string, send func() error) error {
	if hook, ok := s.hooks.Load(step); ok {
		return hook.(stepHook)(send)
	}
	return send()
}

func (s *txnScript) Read(ctx context.Context, item causal.ItemKey) (state causal.State, err error) {
	err = s.intercept("read record", func() error { state, err = s.Registers.Read(ctx, item); return err })
	return state, err
}

func (s *txnScript) Change(_ context.Context, item causal.ItemKey, c coordinator.Change) (r transaction.ChangeResult, err error) {
	err = s.intercept(txnStepName(item, c), func() error { r, err = s.Registers.Change(s.Context(), item, c); return err })
	return r, err
}

// interceptOnce intercepts the next occurrence of a step, and fails the test if there is none.
func (s *txnScript) interceptOnce(step string, hook stepHook) {
	var called atomic.Bool
	s.hooks.Store(step, stepHook(func(send func() error) error {
		if called.Swap(true) {
			return send()
		}
		return hook(send)
	}))
	s.Cleanup(func() {
		if !called.Load() {
			s.Errorf("the step %q did not occur", step)
		}
	})
}

func (s *txnScript) beforeStep(step string, f func()) {
	s.interceptOnce(step, func(send func() error) error { f(); return send() })
}

func (s *txnScript) failStep(step string) (heal func()) {
	s.hooks.Store(step, stepHook(func(func() error) error { return errInjected }))
	return func() { s.hooks.Delete(step) }
}

func (s *txnScript) setPayer(value string, opts ...client.CallOption) error {
	_, err := s.c.Put(s.Context(), payer.Bucket, payer.Key, []byte(value), opts...)
	return err
}

func (s *txnScript) pay(n int64, opts ...client.CallOption) error {
	_, err := s.tx.Write(s.Context(), []client.Action{payer.Add(-n, client.IfAtLeast(n)), payee.Add(n)},
		append(opts, client.Timeout(30*time.Second))...)
	return err
}

func (s *txnScript) mustPay() {
	s.must(nil, s.pay(10))
	s.wantValue(payer, "90")
	s.wantValue(payee, "10")
}

func (s *txnScript) payWithoutUnlock(step string) {
	defer s.failStep(step)()
	s.must(nil, s.pay(10))
}

func (s *txnScript) wantValue(item client.ItemRef, want string) {
	r, err := s.c.Get(s.Context(), item.Bucket, item.Key, client.Timeout(30*time.Minute))
	if s.wantErr(err, nil); err == nil {
		if got, _ := r.Value(); string(got) != want {
			s.Errorf("%s has %q, want %q", item.Key.Partition, got, want)
		}
	}
}

func (s *txnScript) wantErr(got, want error) {
	s.Helper()
	if !errors.Is(got, want) {
		s.Errorf("got error %v, want %v", got, want)
	}
}

func (s *txnScript) must(_ any, err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}
