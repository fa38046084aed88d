package client

import (
	"errors"
	"slices"

	"github.com/starling-db/starling/internal/protocol/batchkeys"
)

// A node orders the writes of one key within a request. The client therefore sends them in the same
// request. If they do not fit, it sends the rest in later rounds.

// splitIntoRounds divides work into rounds, each of which must finish before the next starts. In a
// round, the writes of one key are adjacent, are in the caller's order, and fit into one request.
func splitIntoRounds(work []batchItem, items []PutItem) [][]batchItem {
	repeated := batchkeys.Repeated(len(work), func(i int) (partition, sort []byte) {
		key := &items[work[i].index].Key
		return key.Partition, key.Sort
	})
	rounds := make([][]batchItem, 1)
	for n, sameKey := range repeated {
		var round int
		var size requestSize
		for _, i := range sameKey {
			work[i].repeatedKey = n + 1
			size.add(work[i])
			if size.items > 1 && !size.fits() {
				round++
				size = requestSize{items: 1, bytes: work[i].requestBytes}
			}
			if round == len(rounds) {
				rounds = append(rounds, nil)
			}
			rounds[round] = append(rounds[round], work[i])
		}
	}
	distinct := slices.DeleteFunc(work, func(item batchItem) bool { return item.repeatedKey != 0 })
	rounds[0] = append(distinct, rounds[0]...)
	return rounds
}

// runRounds calls run for each round. run must store its results in outcomes.
func runRounds(rounds [][]batchItem, ids []RequestID, outcomes []PutOutcome, run func([]batchItem)) {
	earlier := make(map[int][]int) // indexes of each repeated key's writes in the previous round
	for _, round := range rounds {
		blocked := make(map[int]error)
		for key, indexes := range earlier {
			for _, i := range indexes {
				if blocksLaterWrites(outcomes[i].Err) {
					blocked[key] = outcomes[i].Err
				}
			}
		}
		clear(earlier)
		ready := round[:0]
		for _, item := range round {
			if item.repeatedKey != 0 {
				earlier[item.repeatedKey] = append(earlier[item.repeatedKey], item.index)
			}
			if err := blocked[item.repeatedKey]; err != nil {
				outcomes[item.index].Err = withRequestID(err, ids[item.index])
			} else {
				ready = append(ready, item)
			}
		}
		run(ready)
	}
}

// blocksLaterWrites reports whether a write that returned err may still take effect, by itself or
// through a retry. Later writes of its key must then fail too, because it could replace them.
func blocksLaterWrites(err error) bool {
	if errors.Is(err, ErrOutcomeUnknown) {
		return true
	}
	return err != nil && !errors.Is(err, ErrInvalidArgument) && !errors.Is(err, ErrPrecondition)
}

// firstKeyItems returns the prefix of items that has the first item's key.
func firstKeyItems(items []batchItem) []batchItem {
	key := items[0].repeatedKey
	n := 1
	for key != 0 && n < len(items) && items[n].repeatedKey == key {
		n++
	}
	return items[:n]
}

// requestSize is the size of a batch request.
type requestSize struct{ items, bytes int }

func (s *requestSize) add(items ...batchItem) {
	for _, item := range items {
		s.items++
		s.bytes += item.requestBytes
	}
}

func (s *requestSize) fits() bool { return s.items <= maxBatchItems && s.bytes <= maxBatchBytes }
