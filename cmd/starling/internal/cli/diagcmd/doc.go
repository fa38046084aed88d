// Package diagcmd implements the commands that inspect a cluster or a node: status, health, hints,
// doctor and debug. The checks that starling doctor runs are in package doctor.
package diagcmd
