// Package restore reads the past from a backup archive, and restores buckets from it. Package history
// selects the objects that make up the state at a time; this package turns them into buckets and items.
//
// A Reader finds buckets by name and time, and needs no running cluster. On a node, the Planner checks
// that a restore or an undo is possible, the Restorer writes the node's part of each running restore,
// and the ItemReader answers queries about single items. See docs/internals/backup.md.
//
// # Files
//
// The first word of a file's name is its subject:
//
//	read      archived buckets, their sorted items, and the copies of the users and permissions
//	txn       the outcomes of transactions whose locks are in the archive
//	plan      plans for the restore of a bucket or a cluster, and the window of an undo
//	restorer  a running restore: its shares, its progress, and the catch-up of a node that missed it
//	item      past values and histories of single items
package restore
