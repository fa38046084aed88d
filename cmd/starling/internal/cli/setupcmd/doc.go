// Package setupcmd implements "starling setup", which writes the files of a production cluster and then
// completes the running cluster.
//
// The plan in the admin directory holds what the operator asked for, and the phase of each rotation. Every other
// file follows from the plan and the keys, and --finish derives its remaining work from the cluster's state. Any run
// can therefore be interrupted and repeated. Two generated scripts take the files to the machines.
package setupcmd
