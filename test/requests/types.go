// Package requests serves the tests that must cover every type of request.
package requests

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Types returns the names of the client RPCs, the DynamoDB operations and the HTTP routes, which are relative
// to a bucket. The calling test must be in a subfolder of test.
func Types(t testing.TB) (all []string) {
	protoregistry.GlobalFiles.RangeFilesByPackage(pb.File_starling_v1_kv_proto.Package(), func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				if service.Name() != "Replica" {
					all = append(all, string(service.Name()+"."+service.Methods().Get(j).Name()))
				}
			}
		}
		return true
	})
	for _, m := range findInSource(t, "../../node/dynamodb/*.go", `"(\w+)":\s+newOperation\(`) {
		all = append(all, m[1])
	}
	evaluate := strings.NewReplacer("bucketPath", "", "+", "", `"`, "").Replace
	for _, m := range findInSource(t, "../../node/httpapi/routes.go", `newRoute\("(\w+)", ([^,]+),`) {
		all = append(all, m[1]+" "+evaluate(m[2]))
	}
	return all
}

func findInSource(t testing.TB, files, pattern string) (matches [][]string) {
	paths, err := filepath.Glob(files)
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		source, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		matches = append(matches, regexp.MustCompile(pattern).FindAllStringSubmatch(string(source), -1)...)
	}
	return matches
}
