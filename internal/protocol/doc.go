// Package protocol groups the rules and data structures on which replicas, coordinators and clients must
// agree. A package belongs here if it makes its decisions without the network and the disk.
package protocol
