package surface

import (
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// listWireSchema returns one line for each RPC, field and enum value in the protobuf schema, with all
// properties that affect its encoding. The schema includes both transmitted and stored messages.
//
// The messages of internal/peerpb count too, because stored data and nodes of the previous release use
// them. They are in the registry because these tests link the node. The file must not import that
// package, which the previous release lacks when it runs these tests for -rewrite.
func listWireSchema() (lines []string) {
	ours := pb.File_starling_v1_kv_proto.Package()
	protoregistry.GlobalFiles.RangeFilesByPackage(ours, func(file protoreflect.FileDescriptor) bool {
		for s := range descriptors(file.Services()) {
			for m := range descriptors(s.Methods()) {
				lines = append(lines, fmt.Sprintf("rpc %s %s streamed=%v returns %s streamed=%v",
					m.FullName(), m.Input().FullName(), m.IsStreamingClient(), m.Output().FullName(), m.IsStreamingServer()))
			}
		}
		lines = append(append(lines, listEnumValues(file.Enums())...), listMessageFields(file.Messages())...)
		return true
	})
	return lines
}

// descriptors returns an iterator over a list of protobuf descriptors.
func descriptors[T any](list interface {
	Len() int
	Get(int) T
}) func(yield func(T) bool) {
	return func(yield func(T) bool) {
		for i := range list.Len() {
			if !yield(list.Get(i)) {
				return
			}
		}
	}
}

func listEnumValues(list protoreflect.EnumDescriptors) (lines []string) {
	for e := range descriptors(list) {
		for v := range descriptors(e.Values()) {
			lines = append(lines, fmt.Sprintf("enum %s %s = %d", e.FullName(), v.Name(), v.Number()))
		}
	}
	return lines
}

func listMessageFields(list protoreflect.MessageDescriptors) (lines []string) {
	for m := range descriptors(list) {
		for f := range descriptors(m.Fields()) {
			kind := f.Kind().String()
			if f.Message() != nil {
				kind = string(f.Message().FullName())
			} else if f.Enum() != nil {
				kind = string(f.Enum().FullName())
			}
			lines = append(lines, fmt.Sprintf("message %s %s = %d %s %s presence=%v packed=%v",
				m.FullName(), f.Name(), f.Number(), f.Cardinality(), kind, f.HasPresence(), f.IsPacked()))
		}
		lines = append(append(lines, listEnumValues(m.Enums())...), listMessageFields(m.Messages())...)
	}
	return lines
}
