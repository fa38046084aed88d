// Package proto holds Starling's Protocol Buffers definitions. Running go generate on this package
// regenerates the Go code in proto/starling/v1 and internal/peerpb, and the gRPC API reference in docs.
package proto

//go:generate go run ../proto/protogen ..
