// Package clustercmd implements starling cluster, which changes the topology of a cluster.
//
// A change is first staged, then previewed as a plan, and then applied, which starts a rebalance.
// The scale subcommand automates these steps with a reconciliation loop (scale.go) around a pure
// function that chooses the next step (scaleplan.go).
package clustercmd
