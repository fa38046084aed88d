package coordinator

import "testing"

// Other releases read these numbers from peer requests and transaction records. Append new values
// to the lists, and never reorder them.
func TestStoredAndSentValuesAreStable(t *testing.T) {
	checkNumberedFromZero(t, Unconditional, IfAbsent, IfPresent, IfVersion, IfValue, IfLatestSeen, IfAtLeast)
	checkNumberedFromZero(t, NotRefused, ConditionFalse, StaleFencingToken, NotANumber, IncrementOverflow,
		PreviouslyRefused, LockedByOtherTxn, StaleTxnAttempt)
	checkNumberedFromZero(t, NoTransactionStep, LockForWrite, LockForCheck, ApplyLock, ReleaseLock)
}

func checkNumberedFromZero[T ~uint8](t *testing.T, values ...T) {
	t.Helper()
	for want, got := range values {
		if int(got) != want {
			t.Errorf("the %T with the number %d was renumbered to %d", got, want, got)
		}
	}
}
