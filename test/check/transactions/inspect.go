package transactions

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/transaction"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// Steps lists the steps of the commit protocol after which tests kill a coordinator.
var Steps = []transaction.ProtocolStep{
	transaction.StepBegun, transaction.StepItemLocked, transaction.StepAllLocked, transaction.StepCommitted,
	transaction.StepAborted, transaction.StepItemUnlocked, transaction.StepAllUnlocked, transaction.StepDone,
}

// RecoveryTimeout is how long a healthy cluster may take to finish all abandoned transactions. It
// allows for two background scans of the transaction records.
const RecoveryTimeout = 130 * time.Second

// metadataRecord is the name under which a node stores the cluster metadata.
const metadataRecord = "cluster/document"

// Inspection lists the workload's items, locks and unfinished transactions in one node's store.
type Inspection struct {
	// BucketIDs identifies the workload's buckets and the hidden bucket of transaction records.
	BucketIDs []uint64
	// Items holds the partition keys of the workload's items, including tombstones.
	Items []string
	// Locks and Records describe the locked items and the unfinished transaction records.
	Locks, Records []string
	// IndexEntries and IndexError are the results of indexcheck.Verify. Only chaos tests set them.
	IndexEntries int
	IndexError   string
	// Error is the error of Inspect in another process.
	Error string
}

// Inspect scans the store of a member. It resolves no locks, and does not rely on the lock index.
func Inspect(ctx context.Context, s *storage.Store) (in Inspection, err error) {
	encoded, err := s.Meta(metadataRecord)
	if err != nil {
		return in, err
	}
	meta, err := metadata.DecodeArchivedDocument(encoded)
	if err != nil {
		return in, err
	}
	for _, name := range append(Buckets[:], metadata.TransactionBucket) {
		b := meta.BucketsAt(causal.MaxHLC)[name]
		if b == nil {
			return in, fmt.Errorf("the node does not know bucket %s", name)
		}
		in.BucketIDs = append(in.BucketIDs, b.GetId())
		items, _, err := s.Range(ctx, storage.RangeRequest{Bucket: b.GetId()})
		for i := 0; i < len(items) && err == nil; i++ {
			err = in.add(b, items[i])
		}
		if err != nil {
			return in, err
		}
	}
	return in, nil
}

func (in *Inspection) add(b *pb.Bucket, item storage.RangeItem) error {
	key, err := storage.DecodeRangeKey(b.GetId(), item.Key)
	if err != nil {
		return err
	}
	if l := item.State.Lock(); l != nil {
		in.Locks = append(in.Locks, fmt.Sprintf("%s is locked for record %x", key.Partition, l.Record))
	}
	if !b.GetInternal() {
		in.Items = append(in.Items, string(key.Partition))
	} else if item.State.Live() {
		var r peerpb.TransactionRecord
		err = proto.Unmarshal(item.State.Versions[0].Value, &r)
		if p := r.GetPhase(); p == peerpb.TransactionRecord_PHASE_PENDING ||
			p == peerpb.TransactionRecord_PHASE_COMMITTED {
			in.Records = append(in.Records, fmt.Sprintf("record %x is in %v", key.Partition, p))
		}
	}
	return err
}

// Repair runs anti-entropy on the inspected buckets between all pairs of nodes. It finishes no
// transaction, but updates an owner that missed a step. It continues after an error.
func (l *Workload) Repair(ctx context.Context, in Inspection) error {
	st, err := l.routingClient.Status(ctx, client.LocalOnly())
	if err != nil {
		return err
	}
	var errs []error
	for _, bucket := range in.BucketIDs {
		for i, a := range st.Nodes {
			for _, b := range st.Nodes[i+1:] {
				_, err := l.routingClient.Compare(ctx, a.ID, b.ID,
					client.CompareScope{Bucket: bucket}, client.Timeout(time.Minute))
				errs = append(errs, err)
			}
		}
	}
	return errors.Join(errs...)
}
