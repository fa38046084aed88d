// Package cmdflag defines the flag types and argument parsers that several groups of commands
// share, such as consistency levels, TTLs and times. It does not contact a cluster.
package cmdflag
