// Package starlingv1 contains the Go code generated from Starling's public .proto files: the
// messages and gRPC services for clients. Applications normally use package client instead. To
// regenerate the code, run go generate ./proto.
package starlingv1
