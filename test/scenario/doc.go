// Package scenario holds the smaller groups of tests that need whole nodes. They share a package
// because each test binary that contains the server takes seconds to link. File names begin with the
// subject:
//
//   - contention: transactions on the same items make progress, fairly and within the memory quota.
//   - doctor, transaction: the cases of internal/tools/doctor and node/transaction that need a cluster.
//   - examples: the programs in the directory examples work.
//   - health: a node that cannot serve requests reports it on every port, in its metrics and to
//     starling doctor.
//   - memcluster, workload: the helpers test/memcluster, test/workload and test/lines work.
//   - options: every call of the packages client and typed honors or rejects every CallOption.
//   - positions: each position that a client keeps, such as a checkpoint or a token, either stays
//     correct across an accepted loss or is rejected.
//   - tracing: client/otelstarling creates the documented spans.
package scenario
