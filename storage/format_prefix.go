package storage

import "encoding/binary"

// Key prefixes. The first byte of a database key identifies the kind of record.
const (
	watermarkPrefix = 'f'
	itemPrefix      = 'd'
	hintPrefix      = 'h'
	metaPrefix      = 'm'
	systemPrefix    = 's'
	leafPrefix      = 't'
	summaryPrefix   = 'u' // copies of large records without their values
	transferPrefix  = 'v'
	// purgeQueuePrefix marks the index of the items that hold garbage.
	purgeQueuePrefix = 'g'
	// journalPrefix marks the lists of recently written keys that continuous backup keeps.
	journalPrefix = 'c'
	// leafLogPrefix marks the recent changes of large Merkle leaves.
	leafLogPrefix = 'r'
	// promisePrefix marks the Paxos promises of linearizable items.
	promisePrefix = 'p'
	// lockIndexPrefix marks the index of the items that transactions have locked.
	lockIndexPrefix = 'l'
	// indexEntryPrefix marks the entries of secondary indexes, and indexStatePrefix their definitions.
	indexEntryPrefix = 'i'
	indexStatePrefix = 'j'
	// indexCountPrefix marks the numbers of items that each index contains and skips.
	indexCountPrefix = 'n'
	// quarantinePrefix marks the saved bytes of corrupt records, and quarantineIndexPrefix marks
	// the index of quarantined items.
	quarantinePrefix      = 'q'
	quarantineIndexPrefix = 'x'
)

// bucketPrefix returns the common prefix of a bucket's keys of the given kind.
func bucketPrefix(kind byte, bucket uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{kind}, bucket)
}

// dropPolicy says what Store.DropBucket does with the records under a key prefix.
type dropPolicy int

const (
	keptOnDrop     dropPolicy = iota // DropBucket does not delete them
	deletedAsRange                   // the bucket ID follows the prefix, and applyDrop deletes that range
	deletedByOwner                   // DropBucket calls the component that owns them
)

// keyPrefixes has a row for each key prefix. So does the package comment.
var keyPrefixes = []struct {
	prefix byte
	onDrop dropPolicy
	// staleAfterDowngrade is set if an earlier release can leave the records out of date. Open must
	// then discard or verify them; see engine.recordRun and engine.summaryMarker.
	staleAfterDowngrade bool
}{
	{prefix: itemPrefix, onDrop: deletedAsRange},
	{prefix: leafPrefix, onDrop: deletedAsRange, staleAfterDowngrade: true},
	{prefix: quarantineIndexPrefix, onDrop: deletedAsRange},
	{prefix: quarantinePrefix, onDrop: deletedAsRange},
	{prefix: summaryPrefix, onDrop: deletedAsRange, staleAfterDowngrade: true},
	{prefix: indexEntryPrefix, onDrop: deletedAsRange},
	{prefix: purgeQueuePrefix, onDrop: deletedAsRange, staleAfterDowngrade: true},
	{prefix: promisePrefix, onDrop: deletedByOwner},
	{prefix: hintPrefix, onDrop: deletedByOwner},
	{prefix: leafLogPrefix, onDrop: deletedByOwner}, // a downgrade leaves a gap, which is harmless
	{prefix: lockIndexPrefix, onDrop: keptOnDrop},
	{prefix: indexStatePrefix, onDrop: keptOnDrop},
	{prefix: indexCountPrefix, onDrop: keptOnDrop, staleAfterDowngrade: true}, // a drop sets the counts to zero
	{prefix: journalPrefix, onDrop: keptOnDrop, staleAfterDowngrade: true},
	{prefix: watermarkPrefix, onDrop: keptOnDrop},
	{prefix: transferPrefix, onDrop: keptOnDrop},
	{prefix: metaPrefix, onDrop: keptOnDrop},
	{prefix: systemPrefix, onDrop: keptOnDrop},
}
