package main

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
)

// TestFileOptions checks that all files have the same packaging options, as https://aip.dev/191
// requires. Changing one of these values breaks programs that use generated code in that language.
func TestFileOptions(t *testing.T) {
	files := compileRepoProtos(t)
	declared := map[string]bool{} // in lower case, because some file systems ignore case
	for _, f := range files {
		for _, d := range declarations(f) {
			declared[strings.ToLower(string(d.Name()))] = true
		}
	}
	for _, f := range files {
		outerClass := ""
		for word := range strings.SplitSeq(strings.TrimSuffix(baseName(f), ".proto")+"_proto", "_") {
			outerClass += strings.ToUpper(word[:1]) + word[1:]
		}
		if declared[strings.ToLower(outerClass)] {
			t.Errorf("%s: Java outer class %s collides with a declaration", f.Path(), outerClass)
		}
		want := &descriptorpb.FileOptions{
			CsharpNamespace:    proto.String("Starling.V1"),
			GoPackage:          proto.String("github.com/starling-db/starling/proto/starling/v1;starlingv1"),
			JavaMultipleFiles:  proto.Bool(true),
			JavaOuterClassname: proto.String(outerClass),
			JavaPackage:        proto.String("io.github.starling_db.starling.v1"),
			ObjcClassPrefix:    proto.String("SDB"),
			PhpNamespace:       proto.String(`Starling\V1`),
			RubyPackage:        proto.String("Starling::V1"),
		}
		if got := protodesc.ToFileDescriptorProto(f).GetOptions(); !proto.Equal(got, want) {
			t.Errorf("%s: got options\n%v\nwant\n%v", f.Path(), got, want)
		}
	}
}
