// Package testcluster runs a cluster of real nodes inside one test. A test can cut and delay links
// in either direction, skew clocks, stop, crash and restart nodes, and inspect their storage. The
// nodes store data in memory or in a temporary directory. Cleanup checks for leaked goroutines.
//
// Inside [Test], a cluster runs in fake time on an in-memory network:
//
//	func TestSomething(t *testing.T) {
//		testcluster.Test(t, func(t *testing.T) {
//			c := testcluster.New(t, testcluster.Options{Nodes: 3})
//			...
//		})
//	}
//
// Each simulated second costs CPU time, because the nodes gossip. To skip hours, use
// [Cluster.SetClockOffset]. To test a shortage, give the nodes small disks with Options.DiskBytes and
// resize or fill one through [Cluster.Disk], or make the link between two groups of nodes thin and
// long with [Cluster.LimitBandwidth] and [Cluster.SetDistance].
//
// Outside [Test], a cluster runs in real time on loopback. That is for tests that need real sockets or
// other processes, and for benchmarks. It also suits a steady load while the cluster waits for many
// seconds, because in fake time such a load only costs more CPU time.
package testcluster
