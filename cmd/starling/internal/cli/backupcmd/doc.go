// Package backupcmd implements the commands for backup and recovery: backup, restore, undo and
// drill.
//
// The backup subcommands init, list, verify, keep, prune and copy access an archive directly, and
// work without a cluster. All other commands send requests to a cluster, whose nodes read and write
// the archive. Drills (tests of restore and failover on a live cluster) run on the client side: the
// command itself generates the traffic and compares the items.
package backupcmd
