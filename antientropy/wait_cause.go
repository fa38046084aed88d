package antientropy

// WaitCause classifies what garbage collection waits for. The values appear in metrics and in JSON
// output.
type WaitCause string

// The causes for which garbage collection waits.
const (
	WaitNodeDown  WaitCause = "node_down" // a participant of watermark rounds is down
	WaitHints     WaitCause = "hints"     // a participant has undelivered hints
	WaitHandover  WaitCause = "handover"  // a former owner has not handed over its replica
	WaitRebuild   WaitCause = "rebuild"   // an owner is rebuilding its replica
	WaitRepair    WaitCause = "repair"    // rounds fail for another reason
	WaitRebalance WaitCause = "rebalance" // rounds pause during a topology change
	WaitRestore   WaitCause = "restore"   // rounds pause during a restore
	WaitSchedule  WaitCause = "schedule"  // rounds are disabled, or outside the repair window
	WaitBackup    WaitCause = "backup"    // the backup archive lacks the deletes
	WaitMigration WaitCause = "migration" // the node is building its purge queue
	WaitTime      WaitCause = "time"      // the node knows of no obstacle
)

// WaitCauses lists all causes, in the order in which they are reported.
var WaitCauses = []WaitCause{
	WaitNodeDown, WaitHints, WaitHandover, WaitRebuild, WaitRepair, WaitRebalance, WaitRestore, WaitSchedule,
	WaitBackup, WaitMigration, WaitTime,
}
