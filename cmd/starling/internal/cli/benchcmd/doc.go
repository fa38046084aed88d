// Package benchcmd implements starling bench. It loads items into a bucket, runs a workload from
// package bench through the client, scrapes the metrics of the nodes before and after the run, and
// prints the report.
package benchcmd
