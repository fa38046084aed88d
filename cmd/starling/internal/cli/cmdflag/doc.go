// Package cmdflag defines the flag types and argument parsers that several groups of commands
// share, such as consistency levels, TTLs, times and aliases. It does not contact a cluster.
package cmdflag
