package kv

import (
	"reflect"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/metadata"
)

func TestTransactionStepEncoding(t *testing.T) {
	b := &metadata.Bucket{ID: 1, ReplicationGroup: 3}
	want := coordinator.ChangeRequest{
		Item: causal.ItemKey{Bucket: 1, Partition: []byte("p"), Sort: []byte("s")}, Group: 3, IsRetry: true,
		Change: coordinator.Change{
			TxnStep: coordinator.TransactionStep{
				Kind: coordinator.LockForWrite, RecordKey: [16]byte{2}, AttemptID: causal.RequestID{3},
			},
			Write: causal.Write{
				RequestID: causal.RequestID{4}, Value: []byte("v"), Tombstone: true, TTL: 5, Context: causal.AbsentContext(),
			},
			If: coordinator.Condition{
				Kind: coordinator.IfAtLeast, Version: causal.Dot{Actor: 6, HLC: 7}, Value: []byte("c"), Min: -8,
			},
			IsIncrement: true, Delta: -9, IsTouch: true, KeepsTTL: true, FencingToken: 10,
		},
	}
	for field, value := range reflect.ValueOf(want.Change).Fields() {
		// The proposer sets the unexported fields, and a transaction has no lease, patch or erasure.
		if value.IsZero() && field.IsExported() && field.Name != "LeaseHolder" && field.Name != "Patch" && field.Name != "SkipsStream" {
			t.Errorf("the test does not cover Change.%s", field.Name)
		}
	}
	m := encodeTransactionStep(&want)
	if got, err := decodeTransactionStep(b, m); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v\nwant %+v", got, err, want)
	}
	m.Attempt = m.Attempt[1:]
	if _, err := decodeTransactionStep(b, m); err == nil {
		t.Error("decoded a truncated attempt ID")
	}
}
