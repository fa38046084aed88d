package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/transaction"
)

// itemHistory returns the values of item x in bucket a, with the seconds since from at which they appear.
func (b *txnBackupCluster) itemHistory(from time.Time) (out []string) {
	for event, err := range b.c.History(b.Context(), "a", client.NewKey("x", ""), client.HistoryOptions{From: from}) {
		if b.must(nil, err); event.Entry != nil {
			e := event.Entry
			out = append(out, fmt.Sprintf("%v %s %s", e.At.Sub(from), e.Change, e.Versions[0].Value))
			past, err := b.c.GetAt(b.Context(), "a", client.NewKey("x", ""), e.At)
			b.must(nil, err)
			b.checkEqual(string(past.Versions[0].Value), string(e.Versions[0].Value))
		}
	}
	return out
}

func TestItemHistoryDatesATransactionAtItsCommit(t *testing.T) {
	withTxnBackupCluster(t, 1, func(b *txnBackupCluster) {
		b.add("a", "x", 100)
		from := b.awaitNextSecond()
		finish := b.startStalledTxn(transaction.StepAllLocked, b.item("a", "x").Add(-30), b.item("a", "y").Add(30))
		b.awaitNextSecond()
		b.stallAfterStep.Store(new(transaction.StepCommitted))
		b.resume <- struct{}{}
		b.awaitNextSecond()
		b.awaitNextSecond()
		finish()
		b.checkEqual(b.itemHistory(from), "[0s state 100 2s written 70]")
	})
}

func TestItemHistoryOmitsRejectedProposals(t *testing.T) {
	withTxnBackupCluster(t, 1, func(b *txnBackupCluster) {
		b.awaitNextSecond()
		first := b.firstWriteState([]byte("1"))
		b.acceptProposal("a", "x", first)
		from := b.awaitNextSecond()
		rejected := causal.Write{RequestID: b.requestID(time.Now()), Value: []byte("rejected")}
		b.acceptProposal("a", "x", causal.ApplyRegisterWrite(first, nextDot(), rejected, 0))
		b.awaitNextSecond()
		later := causal.ApplyRegisterWrite(first, nextDot(), causal.Write{RequestID: b.requestID(time.Now()), Value: []byte("2")}, 0)
		b.acceptProposal("a", "x", causal.RecordRejection(later, nextDot(), rejected.RequestID))
		b.checkEqual(b.itemHistory(from), "[0s state 1 2s written 2]")
	})
}
