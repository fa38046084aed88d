// Package wire is a specialized protobuf codec for the messages that make up nearly all traffic of
// clients: frames of gets and puts on a KV.Session stream, and their replies. Clients encode each
// request separately rather than a whole frame. The package uses the generated types, and its output
// is byte-for-byte that of proto.Marshal. The standard codec allocates once for every nested message
// and every bytes field; this package needs two allocations per request or reply.
//
// Everything else falls back to the standard codec, one message at a time: other request types,
// errors, unknown or duplicate fields, and malformed input. The standard codec therefore decides
// which input is invalid.
//
// Package peerwire builds the codec for the frames between nodes on [Reader] and [Writer].
package wire
