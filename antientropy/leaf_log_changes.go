package antientropy

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/merkle"
	"github.com/starling-db/starling/storage"
)

// Both replicas condense a leaf's log in two ways. They first sum the changes in bins, which takes bounded
// memory however long the log is. They then list each key's net change, but only in the bins that differ.

const (
	numLogBins = 4096 // part of the peer protocol
	// maxLogBytesPerRequest bounds the part of a log that either replica reads for one request.
	maxLogBytesPerRequest = 128 << 20
	// maxNetChangeBytes bounds the net changes of one request. A page is planned to have maxBatchBytes, but
	// writes continue meanwhile.
	maxNetChangeBytes = 4 * maxBatchBytes
)

// binOf returns the number of a key's bin, and a hash of the key.
func binOf(key []byte) (bin uint32, keyHash uint64) {
	h := merkle.HashItem(key, nil)
	return uint32(h.A % numLogBins), h.B
}

// logBin summarizes the changes of the keys in one bin.
type logBin struct {
	sum     uint64 // the first half of the sum of the changes
	bytes   uint32 // an upper bound on the size of the net changes
	lastKey uint64 // the hash of the key that changed last, so that a hot key counts once
}

// logBins holds the nonempty bins by number.
type logBins map[uint32]logBin

// readBins sums the changes that req selects, and returns the leaf's base.
func readBins(
	ctx context.Context, view *storage.LeafLogView, req *peerpb.CompareLeafLog,
) (logBins, merkle.Hash, error) {
	bins := make(logBins)
	base, err := view.Changes(ctx, req.GetSinceMs(), int(req.GetMaxBytes()), func(key []byte, change merkle.Hash) error {
		number, keyHash := binOf(key)
		bin := bins[number]
		bin.sum += change.A
		if bin.lastKey != keyHash {
			bin.bytes += uint32(len(key) + merkle.HashSize)
			bin.lastKey = keyHash
		}
		bins[number] = bin
		return nil
	})
	return bins, base, err
}

func (bins logBins) encodeInto(reply *peerpb.CompareLeafLogReply) {
	reply.Bins = slices.Sorted(maps.Keys(bins))
	for _, number := range reply.Bins {
		reply.BinSums = append(reply.BinSums, bins[number].sum)
		reply.BinBytes = append(reply.BinBytes, bins[number].bytes)
	}
}

func decodeBins(reply *peerpb.CompareLeafLogReply) (logBins, error) {
	if n := len(reply.GetBins()); len(reply.GetBinSums()) != n || len(reply.GetBinBytes()) != n {
		return nil, fmt.Errorf("%w: got %d sums and %d sizes for %d bins",
			ErrInvalidMessage, len(reply.GetBinSums()), len(reply.GetBinBytes()), n)
	}
	if err := validateBins(reply.GetBins()); err != nil {
		return nil, err
	}
	bins := make(logBins)
	for i, number := range reply.GetBins() {
		bins[number] = logBin{sum: reply.GetBinSums()[i], bytes: reply.GetBinBytes()[i]}
	}
	return bins, nil
}

func validateBins(bins []uint32) error {
	for i, number := range bins {
		if number >= numLogBins || i > 0 && number <= bins[i-1] {
			return fmt.Errorf("%w: bin %d is out of order or not below %d", ErrInvalidMessage, number, numLogBins)
		}
	}
	return nil
}

// differingBins returns the bins whose sums differ, in ascending order and in pages that each fit a message.
func differingBins(local, remote logBins) (pages [][]uint32) {
	var size int64
	for number := range uint32(numLogBins) {
		a, b := local[number], remote[number]
		if a.sum == b.sum {
			continue
		}
		binBytes := int64(max(a.bytes, b.bytes))
		if len(pages) == 0 || size+binBytes > maxBatchBytes {
			pages, size = append(pages, nil), 0
		}
		pages[len(pages)-1] = append(pages[len(pages)-1], number)
		size += binBytes
	}
	return pages
}

// netChanges holds the sum of each key's logged changes.
type netChanges map[string]merkle.Hash

// readNetChanges returns the net changes in req.Bins, and the leaf's base.
func readNetChanges(
	ctx context.Context, view *storage.LeafLogView, req *peerpb.CompareLeafLog,
) (netChanges, merkle.Hash, error) {
	changes, size := make(netChanges), 0
	base, err := view.Changes(ctx, req.GetSinceMs(), int(req.GetMaxBytes()), func(key []byte, change merkle.Hash) error {
		if !isInBins(key, req.GetBins()) {
			return nil
		}
		sum, seen := changes[string(key)]
		if !seen {
			size += len(key) + merkle.HashSize
		}
		if size > maxNetChangeBytes {
			return storage.ErrLeafLogUnusable
		}
		changes[string(key)] = sum.Add(change)
		return nil
	})
	return changes, base, err
}

func isInBins(key []byte, sorted []uint32) bool {
	number, _ := binOf(key)
	_, found := slices.BinarySearch(sorted, number)
	return found
}

// differingKeys returns the keys whose net changes differ, in ascending order.
func (c netChanges) differingKeys(other netChanges) (keys [][]byte) {
	for _, side := range []netChanges{c, other} {
		for key := range side {
			if c[key] != other[key] {
				keys = append(keys, []byte(key))
			}
		}
	}
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal)
}

// sumOfBases returns the share of the keys in the leaf's base. c must come from view, and cover their bins.
func (c netChanges) sumOfBases(ctx context.Context, view *storage.LeafLogView, keys [][]byte) (sum merkle.Hash, _ error) {
	for _, key := range keys {
		hash, err := view.ItemHash(ctx, key)
		if err != nil {
			return sum, err
		}
		sum = sum.Add(hash).Sub(c[string(key)])
	}
	return sum, nil
}

// validateKeys checks that a peer's keys ascend, belong to the leaf and the bins, and fit two sets of net changes.
func (l bucketLeaf) validateKeys(keys [][]byte, bins []uint32) error {
	prefix, _ := l.asRange().ItemKeyBounds()
	previous, size := prefix, 0
	for _, key := range keys {
		if !bytes.HasPrefix(key, prefix) || !isInBins(key, bins) || bytes.Compare(previous, key) >= 0 {
			return fmt.Errorf("%w: a changed key is out of order, or outside the leaf or the bins", ErrInvalidMessage)
		}
		previous = key
		size += len(key) + merkle.HashSize
	}
	if size > 2*maxNetChangeBytes {
		return fmt.Errorf("%w: got %d bytes of changed keys (maximum %d)", ErrInvalidMessage, size, 2*maxNetChangeBytes)
	}
	return nil
}
