package kv

import (
	"errors"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// For any item size, a response either stays within its limit or holds a single item. A client that
// retries the omitted items eventually gets all of them.
func TestBatchBudget(t *testing.T) {
	const limit, items = 8000, 200
	for _, size := range []int{1, 50, 1000, 3000, 7990, 20_000} {
		item := &pb.GetResponse{Context: make([]byte, size)}
		left, responses := items, 0
		for ; left > 0; responses++ {
			budget := newBatchBudget(limit)
			var kept, reads, reading, maxConcurrent atomic.Int64
			workers.ParallelFor(left, func(int) {
				ok, err := budget.readIfFits(func() (*pb.GetResponse, error) {
					reads.Add(1)
					for now := reading.Add(1); ; {
						if old := maxConcurrent.Load(); now <= old || maxConcurrent.CompareAndSwap(old, now) {
							break
						}
					}
					reading.Add(-1)
					return item, nil
				})
				if err == nil && ok == item {
					kept.Add(1)
				} else if f := rpcerr.From(err); f.Code != codes.ResourceExhausted || f.Reason != pb.Reason_REASON_OVERLOADED {
					t.Errorf("%v", err)
				}
			})
			if responseBytes := int(kept.Load()) * proto.Size(item); responseBytes > limit && kept.Load() != 1 ||
				kept.Load() == 0 {
				t.Fatalf("items of %d bytes: a response holds %d of them", size, kept.Load())
			}
			if maxConcurrent := int(maxConcurrent.Load()); maxConcurrent > max(1, limit/size) {
				t.Fatalf("items of %d bytes: %d are read at once", size, maxConcurrent)
			}
			if reads.Load() > kept.Load()+1 {
				t.Fatalf("items of %d bytes: %d are read, %d returned", size, reads.Load(), kept.Load())
			}
			left -= int(kept.Load())
		}
		t.Logf("items of %d bytes: %d responses", size, responses)
	}
}

// A failed read consumes none of the budget and does not block later reads.
func TestBatchBudgetWithFailedReads(t *testing.T) {
	budget := newBatchBudget(100)
	failure := errors.New("no luck")
	for range 10 {
		if _, err := budget.readIfFits(func() (*pb.GetResponse, error) {
			return nil, failure
		}); !errors.Is(err, failure) {
			t.Fatal(err)
		}
	}
	if _, err := budget.readIfFits(func() (*pb.GetResponse, error) {
		return &pb.GetResponse{Context: make([]byte, 90)}, nil
	}); err != nil {
		t.Fatal(err)
	}
}
