package backup

import "time"

// Stats holds the backup metrics. It converts to telemetry.ArchiveLocation, which documents the fields.
type Stats struct {
	DataLossWindow time.Duration // period of writes that losing all nodes now would lose
	SpoolBytes     uint64        // bytes on this node's disk that await upload
	Uploads        uint64        // objects that this node has written to the archive
	FailedAttempts uint64        // failed attempts to open the archive or to upload
	FullBackupAge  time.Duration // age of the oldest full backup among this node's partitions

	Unrestorable bool // the last archive check found that the latest writes cannot be restored
	CheckFailed  bool // the last archive check could not be completed

	DrillAge          time.Duration // time since the last restore drill or, if none, since backups were enabled
	DrillFailed       bool          // the last restore drill found problems
	BucketsMissingRPO int           // number of buckets that miss their recovery point objective
	BucketsMissingRTO int           // number of buckets that miss their recovery time objective
}

// Stats returns the backup metrics. All gauges are 0 while backups are disabled.
func (mon *Monitor) Stats() Stats {
	out := Stats{Uploads: mon.conn.numUploads.Load(), FailedAttempts: mon.conn.numFailures.Load()}
	snap := mon.opts.Metadata.Snapshot()
	if !snap.Archiving.Enabled {
		return out
	}
	out.SpoolBytes = mon.archiver.Report().GetWaitingBytes()
	out.FullBackupAge = mon.fullBackups.oldestBackupAge(snap)
	out.Unrestorable, out.CheckFailed = mon.lastCheckStats()
	out.DrillAge, out.DrillFailed, out.BucketsMissingRTO = mon.drills.stats(snap)
	out.DataLossWindow = mon.archiver.archiveProgress(snap).lossWindow
	out.BucketsMissingRPO = countRPOMissed(snap, out.DataLossWindow)
	return out
}
