package main

import (
	"io/fs"
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

// TestFileOptions checks that all public files have the same packaging options, as https://aip.dev/191
// requires. Changing one of these values breaks programs that use generated code in that language.
// The private files are compiled only to Go.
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
		if isPeerFile(f) {
			want = &descriptorpb.FileOptions{GoPackage: proto.String(module + "/internal/peerpb")}
		}
		if got := protodesc.ToFileDescriptorProto(f).GetOptions(); !proto.Equal(got, want) {
			t.Errorf("%s: got options\n%v\nwant\n%v", f.Path(), got, want)
		}
	}
}

func isPeerFile(f protoreflect.FileDescriptor) bool {
	return strings.HasPrefix(f.Path(), "starling/peer/")
}

// TestOnlyPeerFilesArePrivate checks that the public Go package has exactly the declarations that the
// gRPC API reference documents.
func TestOnlyPeerFilesArePrivate(t *testing.T) {
	files := compileRepoProtos(t)
	public := publicDeclarations(files)
	for _, f := range files {
		for _, d := range declarations(f) {
			switch isPublic := public[d.FullName()]; {
			case isPublic && isPeerFile(f):
				t.Errorf("%s: the public API uses %s; move it to starling/v1", f.Path(), d.Name())
			case !isPublic && !isPeerFile(f):
				t.Errorf("%s: the public API does not use %s; move it to starling/peer", f.Path(), d.Name())
			}
		}
	}
}

// TestVendoredFiles compares the copies of Google's files with the originals, which are linked into the
// binary. With other options, generated code would refer to classes that no library provides.
func TestVendoredFiles(t *testing.T) {
	paths, err := fs.Glob(os.DirFS(".."), "google/*/*.proto")
	if len(paths) == 0 {
		t.Fatalf("found no vendored files: %v", err)
	}
	files, err := compile("..", paths)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		original, err := protoregistry.GlobalFiles.FindFileByPath(f.Path())
		if err != nil {
			t.Fatal(err)
		}
		got, want := protodesc.ToFileDescriptorProto(f), protodesc.ToFileDescriptorProto(original)
		got.SourceCodeInfo = nil
		want.Options.CcEnableArenas = nil // it has no effect, and only some versions set it
		if !proto.Equal(got, want) {
			t.Errorf("%s: got\n%v\nwant\n%v", f.Path(), got, want)
		}
	}
}
