package sim

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/starling-db/starling/node/transaction"
	"github.com/starling-db/starling/test/check/transactions"
)

// stepCrashInterval is the time between two coordinator crashes.
const stepCrashInterval = 7 * time.Second

// stepObserver reports the transaction steps of one incarnation of a node to the active
// txnStepFaults.
type stepObserver struct {
	c           *cluster
	m           *member
	incarnation int64 // the value of m.crashes during this incarnation
}

// AfterStep implements transaction.Observer.
func (o stepObserver) AfterStep(s transaction.ProtocolStep) {
	if f := o.c.stepFaults.Load(); f != nil && o.m.crashes.Load() == o.incarnation && o.m.host != cloneHost {
		f.afterStep(int(o.m.host), s)
	}
}

// txnStepFaults crashes and stalls coordinators between the steps of transactions.
type txnStepFaults struct {
	in       *injector
	restarts sync.WaitGroup

	mu  sync.Mutex
	rng *rand.Rand
	// Once crashAt has passed, the first coordinator to finish the step with this index in
	// transactions.Steps crashes. No fault is injected after end.
	nextCrashStep int
	crashAt, end  time.Time
	crashes       map[transaction.ProtocolStep]int
}

func newTxnStepFaults(in *injector) *txnStepFaults {
	return &txnStepFaults{
		in: in, rng: in.plan.rng("steps"), crashes: map[transaction.ProtocolStep]int{},
		nextCrashStep: int(3 * in.plan.Seed % uint64(len(transactions.Steps))),
	}
}

// injectDuring injects faults while workload runs until the deadline of ctx. The last crash is due just
// before the deadline, so that no client resolves its locks.
func (f *txnStepFaults) injectDuring(ctx context.Context, workload func(context.Context)) {
	f.mu.Lock()
	f.end, _ = ctx.Deadline()
	f.crashAt = time.Now().Add((time.Until(f.end) - time.Second) % stepCrashInterval)
	f.mu.Unlock()
	f.in.c.stepFaults.Store(f)
	workload(ctx)
	f.mu.Lock()
	f.end = time.Time{}
	f.mu.Unlock()
	f.restarts.Wait()
}

func (f *txnStepFaults) afterStep(node int, s transaction.ProtocolStep) {
	crashed, stall := f.chooseFault(node, s)
	if crashed != nil {
		<-crashed
	}
	time.Sleep(stall)
}

// chooseFault selects the fault after a step. If it starts a crash, it closes crashed when that is done.
func (f *txnStepFaults) chooseFault(node int, s transaction.ProtocolStep) (crashed chan struct{}, stall time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch now, p := time.Now(), f.rng.IntN(1000); {
	case now.After(f.end):
	case now.After(f.crashAt) && s == transactions.Steps[f.nextCrashStep]:
		f.nextCrashStep, f.crashAt = (f.nextCrashStep+1)%len(transactions.Steps), f.crashAt.Add(stepCrashInterval)
		crashed = make(chan struct{})
		keep := pick(f.rng, 0, 100)
		f.restarts.Go(func() { f.crash(node, s, keep, crashed) })
	case p < 2:
		stall = 3500 * time.Millisecond // another node may abort the attempt meanwhile
	case p < 400 && s == transaction.StepCommitted:
		stall = 300 * time.Millisecond // readers resolve some of the locks meanwhile
	case p < 150:
		stall = time.Duration(f.rng.IntN(150)) * time.Millisecond
	}
	return crashed, stall
}

// crash crashes a node and restarts it later, unless another fault is taking the node down.
func (f *txnStepFaults) crash(node int, s transaction.ProtocolStep, keep int, crashed chan<- struct{}) {
	restart := f.in.holdDown([]int{node}, func(int) bool {
		f.in.trace.add(hostID(node), "crashes after transaction step %s", s)
		f.in.crash(node, keep)
		return true
	})
	close(crashed)
	if restart == nil {
		return
	}
	f.mu.Lock()
	f.crashes[s]++
	f.mu.Unlock()
	time.Sleep(crashDowntime)
	restart()
}
