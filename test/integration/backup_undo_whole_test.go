package integration

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// bank is a node with backups. Its linearizable bucket "b" has the accounts a, b and c, and its bucket
// "other" has the account d. Each account starts with 100.
type bank struct {
	*undoCluster
	from time.Time // follows the creation of the accounts
}

func withBank(t *testing.T, test func(*bank)) {
	testcluster.Test(t, func(t *testing.T) {
		c := &undoCluster{cluster: newCluster(t, testcluster.Options{Nodes: 1, Configure: newArchiveConfigurer(t)})}
		c.setArchiving(true)
		time.Sleep(5 * time.Second)
		for _, name := range []string{"b", "other"} {
			c.createBucket(&pb.Bucket{Name: name, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR})
		}
		c.db = c.Client()
		k := &bank{undoCluster: c}
		for _, name := range "abcd" {
			k.deposit(name, 100)
		}
		k.from = sleepUntilNextSecond()
		test(k)
	})
}

func bankAccount(name rune) client.ItemRef {
	ref := client.ItemRef{Bucket: "b", Key: client.NewKey(string(name), "")}
	if name == 'd' {
		ref.Bucket = "other"
	}
	return ref
}

func (k *bank) deposit(name rune, amount int64) {
	_, err := k.db.Add(k.t.Context(), bankAccount(name).Bucket, bankAccount(name).Key, amount)
	must(k.t, err)
}

func (k *bank) transfer(from, to rune, amount int64, more ...client.Action) {
	_, err := k.db.Transactions().Write(k.t.Context(),
		append(more, bankAccount(from).Add(-amount), bankAccount(to).Add(amount)))
	must(k.t, err)
}

func (k *bank) wantBalances(want string) {
	k.t.Helper()
	all := k.bucketContents(0, "b")
	if got := fmt.Sprint(all["a"], all["b"], all["c"]); got != want {
		k.t.Errorf("the balances are %s, want %s", got, want)
	}
}

// undo runs an undo of bucket "b" from k.from, and returns its items. The task's error must contain
// wantError, or be empty if wantError is.
func (k *bank) undo(r client.UndoRequest, wantError string) map[string]string {
	k.t.Helper()
	r.Bucket, r.From = "b", k.from
	task, err := k.db.StartUndo(k.t.Context(), r, client.Timeout(time.Minute))
	must(k.t, err)
	task, err = k.db.WaitTask(k.t.Context(), task.ID, nil)
	must(k.t, err)
	if !strings.Contains(task.Error, wantError) || (task.Error == "") != (wantError == "") {
		k.t.Errorf("the undo ended with the error %q, want %q", task.Error, wantError)
	}
	return k.waitForUndo(task.ID, task.State)
}

func TestUndoRefusesToSkipPartOfATransaction(t *testing.T) {
	for name, c := range map[string]struct {
		later            func(*bank)
		refused, partial string
	}{
		"a later transfer":         {func(k *bank) { k.transfer('b', 'c', 1) }, "[50] [149] [101]", "[100] [149] [101]"},
		"the old balance, by luck": {func(k *bank) { k.transfer('b', 'c', 50) }, "[50] [100] [150]", "[100] [100] [150]"},
	} {
		t.Run(name, func(t *testing.T) {
			withBank(t, func(k *bank) {
				k.transfer('a', 'b', 50)
				r := client.UndoRequest{To: sleepUntilNextSecond()}
				c.later(k)
				for _, r.Apply = range []bool{false, true} {
					checkMapsEqual(k.t, "report", k.undo(r, "no items were changed"),
						map[string]string{"a": "updated would-revert", "b": "updated skipped written-since"})
					k.wantBalances(c.refused)
				}
				r.AllowPartial = true
				k.undo(r, "")
				k.wantBalances(c.partial)
			})
		})
	}
}

func TestUndoRefusesToSelectPartOfATransaction(t *testing.T) {
	const otherKeys, otherBucket = "1 of the transactions also wrote outside the selected keys", `in bucket "other"`
	a := client.NewKey("a", "")
	transferAB := func(k *bank) { k.transfer('a', 'b', 50) }
	for name, c := range map[string]struct {
		write           func(*bank)
		request         client.UndoRequest
		refusal, result string
	}{
		"key":       {transferAB, client.UndoRequest{Key: &a}, otherKeys, "[50] [150] [100]"},
		"partition": {transferAB, client.UndoRequest{Partition: a.Partition}, otherKeys, "[50] [150] [100]"},
		"prefix":    {transferAB, client.UndoRequest{Prefix: a.Partition}, otherKeys, "[50] [150] [100]"},
		"allowed":   {transferAB, client.UndoRequest{Key: &a, AllowPartial: true}, "", "[100] [150] [100]"},
		"bucket":    {write: func(k *bank) { k.transfer('a', 'd', 50) }, refusal: otherBucket, result: "[50] [100] [100]"},
		"overwritten in the same second": {write: func(k *bank) {
			k.transfer('a', 'd', 50)
			k.deposit('a', 1)
			k.deposit('d', 1)
		}, refusal: otherBucket, result: "[51] [100] [100]"},
		"through an unchanged item": {write: func(k *bank) {
			k.transfer('a', 'b', 50)
			k.transfer('b', 'd', 50)
		}, refusal: otherBucket, result: "[50] [100] [100]"},
		"only a condition outside": {write: func(k *bank) {
			k.transfer('a', 'b', 50, bankAccount('d').Check(client.IfAtLeast(1)))
		}, result: "[100] [100] [100]"},
		"another transaction outside": {func(k *bank) {
			k.deposit('a', 1)
			k.transfer('b', 'd', 50)
		}, client.UndoRequest{Key: &a}, "", "[100] [50] [100]"},
		"a transaction before the window": {write: func(k *bank) {
			k.transfer('a', 'd', 50)
			k.from = sleepUntilNextSecond()
			k.transfer('a', 'b', 1)
		}, result: "[50] [100] [100]"},
	} {
		t.Run(name, func(t *testing.T) {
			withBank(t, func(k *bank) {
				c.write(k)
				c.request.To, c.request.Apply = sleepUntilNextSecond(), true
				k.undo(c.request, c.refusal)
				k.wantBalances(c.result)
			})
		})
	}
}

// The log lacks the transaction's write of b, because a write after the window replaced it in the same second.
func TestUndoRefusesTransactionAtEndOfWindow(t *testing.T) {
	withBank(t, func(k *bank) {
		k.transfer('a', 'b', 50)
		time.Sleep(300 * time.Millisecond)
		r := client.UndoRequest{To: time.Now(), Apply: true}
		time.Sleep(100 * time.Millisecond)
		k.deposit('b', 1)
		checkMapsEqual(k.t, "report", k.undo(r, "no items were changed"),
			map[string]string{"a": "updated would-revert", "b": "updated skipped written-since"})
		k.wantBalances("[50] [151] [100]")
	})
}

func TestUndoFailsIfTransactionItemChangesDuringRun(t *testing.T) {
	withBank(t, func(k *bank) {
		k.transfer('a', 'b', 50)
		r := client.UndoRequest{To: sleepUntilNextSecond(), Apply: true}
		var once sync.Once
		hooks(k.Node(0)).SetUndoWriteHook(func(name string, _ causal.Write) error {
			if name == "b" {
				once.Do(func() { k.deposit('b', 1) })
			}
			return nil
		})
		checkMapsEqual(k.t, "report", k.undo(r, "changed while it ran"),
			map[string]string{"a": "updated reverted", "b": "updated skipped written-since"})
		k.wantBalances("[100] [151] [100]")
	})
}

func TestInterruptedUndoOfTransactionFinishes(t *testing.T) {
	withBank(t, func(k *bank) {
		k.transfer('a', 'b', 50)
		r := client.UndoRequest{To: sleepUntilNextSecond(), Apply: true}
		failing := "b"
		hooks(k.Node(0)).SetUndoWriteHook(func(name string, _ causal.Write) error {
			if name == failing {
				return fmt.Errorf("the write of %s failed", name)
			}
			return nil
		})
		k.undo(r, "1 items failed")
		failing = ""
		k.transfer('a', 'c', 1) // builds on the reverted balance
		time.Sleep(10 * time.Second)
		for range 2 {
			k.undo(r, "")
			k.wantBalances("[99] [100] [101]")
		}
	})
}

func TestUndoFailsAfterSkippingOrdinaryItem(t *testing.T) {
	withBank(t, func(k *bank) {
		k.deposit('a', 1)
		k.deposit('b', 1)
		r := client.UndoRequest{To: sleepUntilNextSecond()}
		k.deposit('b', 1)
		k.undo(r, "")
		r.Apply = true
		checkMapsEqual(k.t, "report", k.undo(r, "skipped 1 of the items"),
			map[string]string{"a": "updated reverted", "b": "updated skipped written-since"})
		k.wantBalances("[100] [102] [100]")
		r.AllowPartial = true
		k.undo(r, "")
	})
}

// An item remembers at most 1,024 request IDs, so its last state of the second has no trace of the transaction.
func TestUndoFindsTransactionBehindManyWrites(t *testing.T) {
	withBank(t, func(k *bank) {
		k.transfer('a', 'd', 50)
		time.Sleep(100 * time.Millisecond)
		var writers sync.WaitGroup
		for range 50 {
			writers.Go(func() {
				for range 25 {
					k.deposit('d', 1)
				}
			})
		}
		writers.Wait()
		if elapsed := time.Since(k.from); elapsed >= time.Second {
			k.t.Fatalf("the writes took %v, so the test proves nothing", elapsed)
		}
		k.undo(client.UndoRequest{To: sleepUntilNextSecond(), Apply: true}, `in bucket "other"`)
		k.wantBalances("[50] [100] [100]")
	})
}
