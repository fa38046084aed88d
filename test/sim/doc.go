// Package sim tests whole clusters under injected faults. It runs real nodes, including gossip,
// gRPC and storage, in a testing/synctest bubble on a simulated network and disks. NewPlan derives
// the cluster, workload and faults from a seed; Run executes the plan and checks the recorded
// history. See docs/internals/testing.md for how to run seeds.
package sim
