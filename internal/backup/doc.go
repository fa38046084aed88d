// Package backup continuously archives a node's writes, restores buckets from the archive, and
// serves the change feed. Each node has one Service, which lists the components.
//
// A segment boundary is the last HLC timestamp of a second, and a log segment holds the final state
// of each item that changed between two boundaries. The Archiver writes each segment to the on-disk
// spool and uploads the spool as log objects, through another member (a proxy) if necessary. It
// also uploads the cluster metadata. Other components upload full backups and copies of the users
// and permissions. A node backs up the partitions whose watermark rounds it runs.
//
// Each server process archives the writes that it coordinates. If a process dies, the other members
// take it over: they archive the writes that they received from it. The archive frontier is the
// time up to which all writes of all members are archived. Tombstones newer than the frontier are
// never purged, so every delete reaches the archive. See progressLedger and
// docs/internals/backup.md.
package backup
