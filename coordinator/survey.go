package coordinator

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"

	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/ring"
)

// SurveyIndex is the ID of a virtual index, with an entry for each partition in which a node holds
// records of the bucket. No secondary index has this ID.
const SurveyIndex = 0

// OccupiedPartition is the token range of a partition that may hold items.
type OccupiedPartition struct {
	First, Last ring.Token
	Small       bool // no replica that answered holds more than a few small records in it
}

const surveyEntrySize = 8 + 8 + 1

// Entry encodes p as an entry of SurveyIndex. If replicas disagree about Small, the entry of the larger
// replica sorts first.
func (p OccupiedPartition) Entry() []byte {
	entry := make([]byte, surveyEntrySize)
	binary.BigEndian.PutUint64(entry, uint64(p.First))
	binary.BigEndian.PutUint64(entry[8:], uint64(p.Last))
	if p.Small {
		entry[16] = 1
	}
	return entry
}

// Survey lists the partitions that a scan must read, up to the token Through. A read quorum of every
// other partition held no record, which is equivalent to an empty page.
//
// A survey may serve only the call that requested it, because it misses the writes that came after it. It
// lists token ranges instead of partition numbers, so it stays valid if the ring changes during that call.
type Survey struct {
	Occupied []OccupiedPartition
	Through  ring.Token
}

// Survey asks each owner for up to limit occupied partitions of req.Bucket, starting at req.Token. It
// fails unless every partition has a strict quorum at the level req.R.
func (c *Coordinator) Survey(ctx context.Context, req PageRequest, limit int) (Survey, error) {
	page, err := c.IndexCandidates(ctx, IndexRequest{
		Bucket: req.Bucket, Index: SurveyIndex, Group: req.Group, Limit: limit,
		Range:        index.Range{Start: binary.BigEndian.AppendUint64(nil, uint64(req.Token))},
		Linearizable: req.linearizable(),
	}, req.R)
	if err != nil {
		return Survey{}, err
	}
	var s Survey
	for i, entry := range page.Entries {
		if len(entry) != surveyEntrySize {
			return Survey{}, fmt.Errorf("a survey entry has %d bytes, expected %d", len(entry), surveyEntrySize)
		}
		p := OccupiedPartition{
			First: ring.Token(binary.BigEndian.Uint64(entry)),
			Last:  ring.Token(binary.BigEndian.Uint64(entry[8:])),
			Small: entry[16] == 1,
		}
		if i == 0 || p.Last > s.Through {
			s.Occupied = append(s.Occupied, p)
			s.Through = p.Last
		}
	}
	if page.Exhausted {
		s.Through = math.MaxUint64
	}
	return s, nil
}
