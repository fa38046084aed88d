package archive

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"slices"
	"strings"
	"sync"

	"github.com/starling-db/starling/causal"
)

// ErasurePrefix is the name prefix of erasure records. They are not under "note/", because a deleted
// note is meant to be gone, whereas a deleted record is damage.
const ErasurePrefix = "erased/"

// Selection is one partition key, or all partition keys with a nonempty prefix.
type Selection struct {
	Key      []byte
	IsPrefix bool
}

// Erasure records that no reader may return the selected items' versions up to Cutoff.
type Erasure struct {
	Bucket uint64 // bucket ID
	// PrefixLen is the length of the selected prefix in bytes, or 0 if one partition key is selected.
	PrefixLen int
	// Hash identifies the key or prefix. It is keyed, so that a name cannot confirm a guess, and it
	// covers the bucket, so that the records of two buckets cannot be linked.
	Hash   [16]byte
	Cutoff causal.HLC
}

// NewErasure returns the record of an erasure.
func (k Key) NewErasure(bucket uint64, s Selection, cutoff causal.HLC) Erasure {
	e := Erasure{Bucket: bucket, Hash: k.newSelectionHasher().sum(bucket, s), Cutoff: cutoff}
	if s.IsPrefix {
		e.PrefixLen = len(s.Key)
	}
	return e
}

// selectionHasher computes Erasure.Hash without allocating. It is not safe for concurrent use.
type selectionHasher struct {
	mac    hash.Hash
	buffer []byte
}

func (k Key) newSelectionHasher() *selectionHasher {
	return &selectionHasher{mac: hmac.New(sha256.New, k[:])}
}

func (h *selectionHasher) sum(bucket uint64, s Selection) [16]byte {
	domain := "starling erased key\x00"
	if s.IsPrefix {
		domain = "starling erased prefix\x00"
	}
	h.buffer = append(binary.BigEndian.AppendUint64(append(h.buffer[:0], domain...), bucket), s.Key...)
	h.mac.Reset()
	h.mac.Write(h.buffer)
	h.buffer = h.mac.Sum(h.buffer[:0])
	return [16]byte(h.buffer)
}

// ErasureFolder returns the name prefix of a bucket's erasure records. Those of single keys sort first.
func ErasureFolder(bucket uint64) string { return fmt.Sprintf("%s%016x/", ErasurePrefix, bucket) }

// NamePrefix returns the start of the names of all records with e's bucket and selection.
func (e Erasure) NamePrefix() string {
	return fmt.Sprintf("%s%05d-%x-", ErasureFolder(e.Bucket), e.PrefixLen, e.Hash)
}

// ErasureName returns the name erased/BUCKET/LENGTH-HASH-CUTOFF-MAC. It holds the whole record and a keyed
// hash of it, so a listing is enough to read and authenticate the records.
func (k Key) ErasureName(e Erasure) string {
	name := fmt.Sprintf("%s%016x", e.NamePrefix(), uint64(e.Cutoff))
	return fmt.Sprintf("%s-%016x", name, k.AccessFingerprint([]byte(name)))
}

// ParseErasureName is the inverse of ErasureName. ok is false for any other text.
func (k Key) ParseErasureName(name string) (e Erasure, ok bool) {
	folder, rest, _ := strings.Cut(strings.TrimPrefix(name, ErasurePrefix), "/")
	fields := strings.Split(rest, "-")
	if len(fields) != 4 {
		return e, false
	}
	var p nameParser
	var bucket, cutoff [8]byte
	p.hex(bucket[:], folder)
	p.hex(e.Hash[:], fields[1])
	p.hex(cutoff[:], fields[2])
	e.Bucket, e.Cutoff = binary.BigEndian.Uint64(bucket[:]), causal.HLC(binary.BigEndian.Uint64(cutoff[:]))
	e.PrefixLen = int(p.decimal(fields[0], 5))
	return e, !p.failed && k.ErasureName(e) == name
}

// Erasures is an index of one bucket's erasure records. It is safe for concurrent use.
type Erasures struct {
	bucket  uint64
	hashers sync.Pool

	mu           sync.RWMutex
	cutoffByHash map[[16]byte]causal.HLC
	prefixLens   []int // the distinct values of Erasure.PrefixLen
}

// IndexErasures indexes records that have the same bucket. It returns nil if there are none.
func (k Key) IndexErasures(records []Erasure) *Erasures {
	if len(records) == 0 {
		return nil
	}
	x := &Erasures{bucket: records[0].Bucket, cutoffByHash: make(map[[16]byte]causal.HLC, len(records))}
	x.hashers.New = func() any { return k.newSelectionHasher() }
	for _, e := range records {
		x.Add(e)
	}
	return x
}

// Add adds a record of the index's bucket.
func (x *Erasures) Add(e Erasure) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.cutoffByHash[e.Hash] = max(x.cutoffByHash[e.Hash], e.Cutoff)
	if !slices.Contains(x.prefixLens, e.PrefixLen) {
		x.prefixLens = append(x.prefixLens, e.PrefixLen)
	}
}

// Cutoff returns the latest cutoff of the records that select a partition key, or 0. It computes one hash
// for each distinct length of prefix, however many records there are.
func (x *Erasures) Cutoff(partitionKey []byte) (cutoff causal.HLC) {
	hasher := x.hashers.Get().(*selectionHasher)
	defer x.hashers.Put(hasher)
	x.mu.RLock()
	defer x.mu.RUnlock()
	for _, n := range x.prefixLens {
		if n > len(partitionKey) {
			continue
		}
		s := Selection{Key: partitionKey}
		if n > 0 {
			s = Selection{Key: partitionKey[:n], IsPrefix: true}
		}
		cutoff = max(cutoff, x.cutoffByHash[hasher.sum(x.bucket, s)])
	}
	return cutoff
}
