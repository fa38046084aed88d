package bench

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// OpKind is a kind of operation.
type OpKind int

// Kinds of operations.
const (
	// Read reads one item.
	Read OpKind = iota
	// Update overwrites an existing item without reading it.
	Update
	// Insert stores a new item.
	Insert
	// Scan reads a range of items of one partition key in sort key order.
	Scan
	// ReadModifyWrite reads an item and then overwrites it. The pair counts as one operation.
	ReadModifyWrite

	numKinds
)

// String returns the name used in reports.
func (k OpKind) String() string {
	return [...]string{"read", "update", "insert", "scan", "modify"}[k]
}

// Workload is a mix of operations.
type Workload struct {
	// Name is a single letter, and Description is a short summary.
	Name, Description string
	// Mix is the percentage of operations of each kind.
	Mix [numKinds]int
	// Distribution is the workload's default key distribution, which Options may override.
	Distribution Distribution
	// UsesSortKeys is set if items share partition keys and have sort keys.
	UsesSortKeys bool
}

// Workloads returns the YCSB core workloads and the additional update-only workload w.
func Workloads() []Workload {
	return []Workload{
		{
			Name: "a", Description: "50% reads, 50% updates", Mix: [numKinds]int{Read: 50, Update: 50},
			Distribution: Zipfian,
		},
		{
			Name: "b", Description: "95% reads, 5% updates", Mix: [numKinds]int{Read: 95, Update: 5},
			Distribution: Zipfian,
		},
		{Name: "c", Description: "reads only", Mix: [numKinds]int{Read: 100}, Distribution: Zipfian},
		{
			Name: "d", Description: "95% reads of recent items, 5% inserts",
			Mix: [numKinds]int{Read: 95, Insert: 5}, Distribution: Latest,
		},
		{
			Name: "e", Description: "95% scans, 5% inserts", Mix: [numKinds]int{Scan: 95, Insert: 5},
			Distribution: Zipfian, UsesSortKeys: true,
		},
		{
			Name: "f", Description: "50% reads, 50% read-modify-writes",
			Mix:          [numKinds]int{Read: 50, ReadModifyWrite: 50},
			Distribution: Zipfian,
		},
		UpdatesOnly(),
	}
}

// UpdatesOnly returns the update-only workload, which is named "w".
func UpdatesOnly() Workload {
	return Workload{
		Name: "w", Description: "updates only (not part of YCSB)", Mix: [numKinds]int{Update: 100},
		Distribution: Zipfian,
	}
}

// ParseWorkload returns the workload with the given letter, ignoring case.
func ParseWorkload(s string) (Workload, error) {
	var names []string
	for _, w := range Workloads() {
		if w.Name == strings.ToLower(s) {
			return w, nil
		}
		names = append(names, w.Name)
	}
	return Workload{}, fmt.Errorf("invalid workload %q: must be one of %s", s, strings.Join(names, ", "))
}

// maxScanItems is the maximum scan length. As in YCSB, lengths are uniform from 1 to maxScanItems.
const maxScanItems = 100

// Op is one operation.
type Op struct {
	Kind OpKind
	Key  Key
	// Value is the value to write. It is read-only and valid until the operation ends.
	Value []byte
	// ScanLimit is the maximum number of items that a scan reads, starting at Key.
	ScanLimit int

	// insertedItem is set only for an Insert. It is the number that identifies the new item in the
	// KeySpace.
	insertedItem uint64
}

// opGenerator generates the operations of one worker. It is not safe for concurrent use.
type opGenerator struct {
	rng        *rand.Rand
	mix        [numKinds]int // percentage of operations of each kind
	chooseItem itemChooser
	items      *KeySpace
	values     *ValueGenerator
}

// next generates an operation.
func (s *opGenerator) next() Op {
	op := Op{Kind: s.randomKind()}
	switch op.Kind {
	case Insert:
		op.insertedItem = s.items.allocateInsert()
		op.Key = s.items.Key(op.insertedItem)
	default:
		op.Key = s.items.Key(s.chooseItem(s.rng))
	}
	switch op.Kind {
	case Scan:
		op.ScanLimit = 1 + s.rng.IntN(maxScanItems)
	case Update, Insert, ReadModifyWrite:
		op.Value = s.values.randomValue(s.rng)
	}
	return op
}

func (s *opGenerator) randomKind() OpKind {
	n := s.rng.IntN(100)
	for k, share := range s.mix {
		if n < share {
			return OpKind(k)
		}
		n -= share
	}
	return Read // unreachable: TestWorkloads checks that the shares sum to 100
}
