// Package leasecmd implements starling lease on top of package lease. Most of the code supervises
// the user's command in starling lease run, because that command must not outlive its lease. Three
// processes take part. The wrapper is the starling lease run process itself, and renews the lease.
// The guard is the command's parent, and kills the command before the lease expires. The witness
// detects signals that were sent to the whole process group. See run.go.
package leasecmd
