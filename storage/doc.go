// Package storage is a node's local storage engine. It keeps items, hints and metadata in one
// Pebble database, so that concurrent commits share an fsync, and an item changes atomically with
// its hints and its Merkle leaf.
//
// The main type is Store. A coordinator creates a version with Store.Put, a replica applies another
// node's state with Store.Merge, and a Paxos acceptor responds with Acceptor.StartVote. These
// operations can return a Commit, on which the caller waits for durability. See
// docs/internals/storage.md for the design.
//
// # Components
//
// Store implements the item operations and the metadata records. It returns each of the following
// components from a method of the same name, or of the name in brackets. They share the store's
// lifetime.
//
//	Acceptor         Paxos registers of linearizable items (paxos_vote.go)
//	ActorAllocator   actors (writer IDs) of new versions (write_actor.go)
//	BackupChangeLog  log segments and snapshots for backups (changelog_segment.go, changelog_archive.go)
//	ConflictLog      [Store.Conflicts], [Store.SiblingReads] counts and samples (write_conflicts.go)
//	Disk             spare disk space for background work (disk_space_background.go)
//	FaultInjector    deliberate damage for tests and drills (quarantine_fault_injection.go)
//	HintStore        hints that await handoff (hint_store.go)
//	IndexStore       [Store.Indexes] secondary indexes (index.go)
//	LogPosition      detection of disk rollbacks (engine_position.go)
//	MerkleTrees      leaves for anti-entropy, recounts and scrubs (merkle_tree.go, merkle_recount.go)
//	Purger           garbage collection of tombstones and expired values (purge.go)
//	Quarantine       isolation and repair of corrupt items (quarantine_item.go, quarantine_damage.go)
//	StallDetector    [Store.Stalls] detection of a stalled disk (disk_stall.go)
//	TransferLog      checkpoints of range transfers (transfer_log.go)
//	WatermarkStore   watermarks and the closed timestamp (purge_watermarks.go)
//
// Only Disk refers back to Store. The components that modify items do so through itemTable,
// which stages a record with its hints, its Paxos promise (promiseTable) and the change to its
// Merkle leaf. At the bottom, engine owns Pebble, the latches and the commit pipeline. The pipeline
// updates the item cache, the in-memory Merkle leaves, BackupChangeLog and LogPosition with each batch.
// The engine therefore refers to BackupChangeLog and LogPosition, which also refer to the engine.
//
// # Files
//
// The first word of a file's name is its subject:
//
//	format      encodings of keys and records
//	disk        the data directory, free space and disk failures
//	encryption  encrypted files, their keys, and the conversion of a directory
//	engine      Pebble, the latches and the commit pipeline (engine_pipeline.go)
//	write       operations that change items
//	read        operations that read items, and their caches
//	paxos       votes, promises and transaction locks
//	merkle      Merkle leaves, recounts and scrubs
//	hint        hints and their quotas
//	index       secondary indexes
//	purge       garbage collection and watermarks
//	changelog   log segments and snapshots for backups
//	quarantine  corrupt items
//	transfer    range transfers
//
// # Layout
//
// A data directory contains:
//
//	STARLING   the identity file: format, node ID and cluster (disk_identity.go)
//	LOCK       locked while the directory is open
//	ballast    emergency space, deleted when the disk is full (disk_ballast.go)
//	db/        the Pebble database, including blob files (engine_value_separation.go)
//	db/reached the synced lengths of the write-ahead logs and the MANIFEST (disk_synclog.go)
//
// The first byte of a database key identifies the kind of record (format_prefix.go):
//
//	'c' time ...                        the backup journal (changelog_segment_journal.go)
//	'd' bucket token partition sort     items (format_key.go, format_record.go)
//	'f' bits group partition            watermarks (purge_watermarks.go)
//	'g' bucket shard due token ...      the purge queue (purge_queue.go)
//	'h' target since bucket token ...   hints (format_hintkey.go)
//	'i' bucket index term ...           secondary index entries (index_entries.go)
//	'j' bucket index                    secondary index definitions (index_state.go)
//	'l' bucket token partition sort     index of items locked by transactions (paxos_locks.go)
//	'm' name                            metadata records of other packages (engine_meta.go)
//	'n' bucket index [stripe]           item counts of secondary indexes (index_counts.go)
//	'p' bucket token partition sort     Paxos promises (paxos_promise.go)
//	'q' bucket number                   bytes of quarantined records (quarantine.go)
//	'r' slice bucket leaf time ...      recent changes of large Merkle leaves (merkle_log.go)
//	's' name                            the store's system records (engine_meta.go)
//	't' bucket leaf                     Merkle leaves (merkle_tree.go)
//	'u' bucket token partition sort     summaries of large items (write_summary.go)
//	'v' kind group origin first last    range transfer progress (transfer_log.go)
//	'x' bucket token partition sort     index of quarantined items (quarantine_damage.go)
//
// Integers in keys are big-endian and strings are escaped, so bytes.Compare orders keys by their
// components. Every value starts with a format byte and a CRC-32C of the key and the value,
// computed when the record is encoded. Pebble computes its own checksums only when it writes a
// block, so they miss corruption in a memtable, in the block cache or during a compaction, and
// records that appear under the wrong key.
//
// # Concurrency and durability
//
// A writer holds the latch (a striped lock, see engine_latch.go) of an item while it reads, merges and
// applies, and releases the latch before the fsync. An applied write is visible immediately, so
// every read waits for the last pending commit on its stripe. A read therefore never returns data
// that a power loss could undo, unless the writer asked not to sync it.
//
// Bulk merges from other nodes can bypass the write-ahead log. They are ingested as SSTables, and
// are durable before they become visible (engine_ingest.go).
//
// # Lock order
//
// Locks are acquired in this order:
//
//  1. Segment.readMu.
//  2. Item latches in ascending order (in any order without waiting), or the latch of metaStripe.
//     The latch of quarantineStripe follows an item latch.
//  3. BackupChangeLog.mu.
//  4. The mutexes of in-memory structures, such as the hint quota totals and the shards of the
//     cache, the Merkle leaves and a backup log segment.
//
// # Failures
//
// The first failed write or fsync, or the first corruption that Pebble reports, fails the store
// permanently (disk_failstop.go). The store then rejects all operations and stops modifying its files.
//
// A single undecodable record is quarantined, and is excluded from quorums until it is repaired
// (quarantine_item.go, quarantine_damage.go).
//
// A full disk does not fail the store. When free space falls below a reserve, the store rejects new
// data before writing anything, keeps serving reads and deletes, and resumes automatically when space
// is available (see WriteClass).
package storage
