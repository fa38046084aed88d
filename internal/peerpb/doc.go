// Package peerpb contains the Go code generated from the .proto files in proto/starling/peer: the
// messages that nodes exchange or persist, and the Replica service. To regenerate the code, run go
// generate ./proto.
//
// The Go API is private, but the encoding must stay compatible, because stored messages and nodes
// of the previous release use it. The files share the protobuf package starling.v1 with the public
// API, because that name is part of the path of each Replica method.
package peerpb
