package storage

import (
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/causal"
)

var (
	// ErrClosed is returned by every operation on a closed store.
	ErrClosed = errors.New("storage: the store is closed")
	// ErrFailed matches every *FailedError.
	ErrFailed = errors.New("storage: the store has failed")
	// ErrLocked matches every *LockedError.
	ErrLocked = errors.New("storage: the data directory is in use by another process")
	// ErrRequestIDTooOld matches every *RequestIDTooOldError and ErrRequestIDEvicted.
	ErrRequestIDTooOld = errors.New("storage: the request id is too old")
	// ErrLateWrite matches every *LateWriteError.
	ErrLateWrite = errors.New("storage: the write arrived too late")
	// ErrDiskFull matches every *DiskFullError.
	ErrDiskFull = errors.New("storage: the disk is full")
	// ErrMustShrink rejects a write that violates PutRequest.MustShrink.
	ErrMustShrink = errors.New("storage: the write does not shrink the item")
	// ErrMustNotGrow rejects a write that violates PutRequest.MustNotGrow.
	ErrMustNotGrow = errors.New("storage: the write adds data to the item")
	// ErrExcludedFromQuorum matches every *ExcludedFromQuorumError.
	ErrExcludedFromQuorum = errors.New("storage: the replica is excluded from quorums")
	// ErrNoClock is returned by a write that needs a clock before UseClock has been called.
	ErrNoClock = errors.New("storage: no clock is set; call UseClock before the first write")
)

// FailedError is returned by every operation on a failed store. Cause is the first failure. The
// message may be sent to clients or peers, so it omits item keys.
type FailedError struct{ Cause error }

func (e *FailedError) Error() string {
	return fmt.Sprintf(
		"storage: the store has failed and will reject all requests until the node is restarted on a working disk: %v",
		redactError(e.Cause))
}

// Unwrap returns the first failure.
func (e *FailedError) Unwrap() error { return e.Cause }

// Is reports true for ErrFailed.
func (e *FailedError) Is(target error) bool { return target == ErrFailed }

// LockedError indicates that another process, or another Store in this process, has the directory
// open.
type LockedError struct {
	Dir string
	Err error
}

func (e *LockedError) Error() string {
	return fmt.Sprintf(
		"storage: data directory %s is in use by another process; stop that process, or use another directory: %v",
		e.Dir, e.Err)
}

// Unwrap returns the error of the lock call.
func (e *LockedError) Unwrap() error { return e.Err }

// Is reports true for ErrLocked.
func (e *LockedError) Is(target error) bool { return target == ErrLocked }

// UnsupportedFormatError indicates that a directory has a newer format than this binary supports.
type UnsupportedFormatError struct {
	Path         string
	Found        uint64 // the directory's format
	MaxSupported uint64 // the newest format that this binary reads
}

func (e *UnsupportedFormatError) Error() string {
	return fmt.Sprintf(
		"storage: %s has format %d, but this version supports only formats up to %d; use the Starling version that wrote the data, or a newer version",
		e.Path, e.Found, e.MaxSupported)
}

// IdentityError indicates that the identity file is corrupt or does not match the database.
type IdentityError struct {
	Path   string
	Detail string
}

func (e *IdentityError) Error() string {
	return fmt.Sprintf(
		"storage: %s: %s; put the original file back, or start the node with an empty directory and then replace the old cluster member with this node",
		e.Path, e.Detail)
}

// TooLargeError indicates that a record exceeds the caller's memory limit.
type TooLargeError struct{ Bytes int }

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("storage: the record is too large (%d bytes)", e.Bytes)
}

// CorruptFileError indicates that a required database file is corrupt or missing, so acknowledged
// writes would be lost.
type CorruptFileError struct {
	Path   string
	Detail string
}

func (e *CorruptFileError) Error() string {
	return fmt.Sprintf(
		"storage: %s: %s; this node has lost acknowledged writes; check the disk, start the node with an empty directory and then replace the old cluster member with this node",
		e.Path, e.Detail)
}

// ClusterMismatchError indicates that the directory belongs to a cluster other than the one being
// joined.
type ClusterMismatchError struct {
	Have, Want         [16]byte // IDs of the directory's cluster and of the cluster being joined
	HaveName, WantName string
}

func (e *ClusterMismatchError) Error() string {
	return fmt.Sprintf("storage: the data directory belongs to cluster %q (%x), not to %q (%x)",
		e.HaveName, e.Have, e.WantName, e.Want)
}

// CorruptRecordError indicates that a record cannot be decoded. The message may be sent to clients
// or peers, so it identifies an item by token rather than by key.
type CorruptRecordError struct {
	Key        []byte // the database key
	RecordKind string // the kind of record, such as "item" or "hint"
	Err        error
}

func (e *CorruptRecordError) Error() string {
	return fmt.Sprintf("storage: corrupt %s%s: %v", e.RecordKind, describeKeyRedacted(e.Key), e.Err)
}

// describeKeyRedacted describes an item key without revealing user data. It returns "" for other keys.
func describeKeyRedacted(key []byte) string {
	k, err := DecodeKey(key)
	if err != nil {
		return ""
	}
	return fmt.Sprintf(" at token %016x of bucket %x", k.Token, k.Bucket)
}

// Unwrap returns the decoding error.
func (e *CorruptRecordError) Unwrap() error { return e.Err }

// KeySizeError indicates that a key component or a name is missing or too long.
type KeySizeError struct {
	Part     string // name of the invalid component, such as "sort key"
	Size     int    // actual length in bytes
	Min, Max int    // allowed lengths, inclusive
}

func (e *KeySizeError) Error() string {
	return fmt.Sprintf("storage: invalid %s length: got %d bytes, must be %d to %d", e.Part, e.Size, e.Min, e.Max)
}

// ItemLimitError indicates that an item would exceed a limit on siblings or bytes. To recover, read
// the item and write a single version with the context of that read.
type ItemLimitError struct {
	LimitName string // the limited quantity, such as "siblings" or "bytes"
	Value     int64  // the quantity that the write would have produced
	Limit     int64
}

func (e *ItemLimitError) Error() string {
	return fmt.Sprintf(
		"storage: the item would have %d %s (maximum %d); read the item and write a single merged version with the returned context",
		e.Value, e.LimitName, e.Limit)
}

// ErrRequestIDEvicted is returned for a request ID that may have been evicted from the causal
// history of a frequently overwritten item. The store cannot determine whether such a request was
// already applied.
var ErrRequestIDEvicted = fmt.Errorf(
	"%w: the item has been overwritten too many times, so the node cannot determine whether an earlier attempt took effect; "+
		"read the item, and if the write is still needed, send it with a new request ID",
	ErrRequestIDTooOld)

// RequestIDTooOldError indicates that a request ID is older than the retry window, so the store
// cannot determine whether an earlier attempt took effect.
type RequestIDTooOldError struct {
	Age    time.Duration // age of the request ID at the time of the write
	Window time.Duration // maximum allowed age
}

func (e *RequestIDTooOldError) Error() string {
	return fmt.Sprintf(
		"storage: the request id is %v old (maximum %v), so the node cannot determine whether an earlier attempt took effect",
		e.Age, e.Window)
}

// Is reports true for ErrRequestIDTooOld.
func (e *RequestIDTooOldError) Is(target error) bool { return target == ErrRequestIDTooOld }

// LateWriteError indicates that a new write was rejected because its timestamp is at or below
// Cutoff. The cutoff is usually the replica's closed timestamp (see WatermarkStore.CloseTimestamp).
// The error occurs if the coordinator's clock is far behind or the write was delayed. The
// coordinator must create the version again with a timestamp above Cutoff.
type LateWriteError struct{ HLC, Cutoff causal.HLC }

func (e *LateWriteError) Error() string {
	return fmt.Sprintf(
		"storage: the write with timestamp %v arrived too late: only timestamps after %v are accepted; retry with a new timestamp",
		e.HLC, e.Cutoff)
}

// Is reports true for ErrLateWrite.
func (e *LateWriteError) Is(target error) bool { return target == ErrLateWrite }

// ExcludedFromQuorumError indicates that this replica of a linearizable item is excluded from
// quorums, because it may have lost its Paxos promises.
type ExcludedFromQuorumError struct{ Err error }

func (e *ExcludedFromQuorumError) Error() string {
	return fmt.Sprintf("storage: this node's replica of the item is excluded from quorums: %v", e.Err)
}

// Unwrap returns the reason for the exclusion.
func (e *ExcludedFromQuorumError) Unwrap() error { return e.Err }

// Is reports true for ErrExcludedFromQuorum.
func (e *ExcludedFromQuorumError) Is(target error) bool { return target == ErrExcludedFromQuorum }

var errRebuilding = errors.New("the partition is being rebuilt")

// HintQuotaError indicates that storing an item on behalf of the unavailable owner Target would
// exceed a hint quota.
type HintQuotaError struct {
	Target      NodeID
	NeededBytes int64 // bytes that the hint would add
	UsedBytes   int64 // bytes already charged to the exceeded quota
	Limit       int64 // size of the exceeded quota in bytes
	NodeWide    bool  // the node-wide quota was exceeded, rather than the target's
}

func (e *HintQuotaError) Error() string {
	scope := fmt.Sprintf("for node %x", e.Target)
	if e.NodeWide {
		scope = "on this node"
	}
	return fmt.Sprintf(
		"storage: the hint quota %s is exhausted: %d more bytes are needed, and %d of %d bytes are in use",
		scope, e.NeededBytes, e.UsedBytes, e.Limit)
}

// DiskFullError indicates that a write was rejected, without effect, because free disk space is
// below the reserve.
type DiskFullError struct {
	Dir string
	// FreeBytes is the available space and ReserveBytes is the space that the store keeps free, in
	// bytes.
	FreeBytes, ReserveBytes uint64
	// NeededBytes is set if background work was rejected (see Disk.WithSpareSpace), which happens
	// before the reserve is reached. It is the free space that the rejected step needs.
	NeededBytes uint64
	// OutOfInodes is set if the file system lacks inodes rather than bytes. FreeInodes are left.
	OutOfInodes bool
	FreeInodes  uint64
}

func (e *DiskFullError) Error() string {
	if e.OutOfInodes {
		return fmt.Sprintf("storage: the disk holding %s is running out of inodes (%d are free); "+
			"writes will resume automatically after you remove unrelated files", e.Dir, e.FreeInodes)
	}
	if e.NeededBytes > 0 {
		return fmt.Sprintf("storage: the disk holding %s is down to %d MiB free, and background work needs more "+
			"than %d MiB to stay clear of the reserve of %d MiB; free up space",
			e.Dir, e.FreeBytes>>20, e.NeededBytes>>20, e.ReserveBytes>>20)
	}
	return fmt.Sprintf(
		"storage: the disk holding %s has %d MiB free, and %d MiB are kept in reserve; writes will resume automatically after you free up space",
		e.Dir, e.FreeBytes>>20, e.ReserveBytes>>20)
}

// Is reports true for ErrDiskFull.
func (e *DiskFullError) Is(target error) bool { return target == ErrDiskFull }
