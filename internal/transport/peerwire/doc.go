// Package peerwire is the counterpart of package wire for the frames between nodes. It encodes and
// decodes reads, writes, CASPaxos requests and their replies by hand, and falls back to the standard
// codec for everything else. It is a separate package so that clients link no peer message.
package peerwire
