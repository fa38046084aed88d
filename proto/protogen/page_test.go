package main

import (
	"bytes"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/linker"
)

const schema = `
// The file comment.
syntax = "proto3";
package a.b;

// KV is public.
//
// Limits:
//   - one limit,
//     on two lines;
//   - another.
service KV {
  // Open requires a < b.
  rpc Open(Key) returns (stream Key);
}

// Peer is private.
service Peer {
  // Copy copies a key.
  rpc Copy(Secret) returns (Key);
}

// Key is reachable from KV.
message Key {
  // A | B,
  // two lines.
  bytes teeth = 1;
  optional uint32 size = 2;
  repeated Key others = 3;
  map<string, Outer.Inner> by_name = 4;
  oneof metal {
    // Shiny.
    Kind gold = 5;
  }
  enum Kind {
    // Not specified.
    NONE = 0;
  }
}

message Outer {
  message Inner {}
}

message Secret {
  Key.Kind kind = 1;
}

message Unused {}
`

const wantPublicPage = `- [door.proto](#doorproto): The file comment.

## door.proto

The file comment.

### Service KV

KV is public.

Limits:

  - one limit,
    on two lines;
  - another.

#### KV.Open

Open([Key](#key)) returns (stream [Key](#key))

Open requires a &lt; b.

### Key

Key is reachable from KV.

| Field | Type | Number | Description |
| --- | --- | --- | --- |
| ¬teeth¬ | bytes | 1 | A \| B, two lines. |
| ¬size¬ | optional uint32 | 2 |  |
| ¬others¬ | repeated [Key](#key) | 3 |  |
| ¬by_name¬ | map of string to [Outer.Inner](#outerinner) | 4 |  |
| ¬gold¬ | [Key.Kind](#keykind), one of ¬metal¬ | 5 | Shiny. |

### Key.Kind

| Name | Number | Description |
| --- | --- | --- |
| ¬NONE¬ | 0 | Not specified. |

### Outer

### Outer.Inner
`

const wantPeerPage = `- [door.proto](#doorproto): The file comment.

## door.proto

The file comment.

### Service Peer

Peer is private.

#### Peer.Copy

Copy([Secret](#secret)) returns ([Key](../reference/grpc-api.md#key))

Copy copies a key.

### Secret

| Field | Type | Number | Description |
| --- | --- | --- | --- |
| ¬kind¬ | [Key.Kind](../reference/grpc-api.md#keykind) | 1 |  |

### Unused
`

func TestRenderPages(t *testing.T) {
	compiler := protocompile.Compiler{
		SourceInfoMode: protocompile.SourceInfoStandard,
		Resolver: &protocompile.SourceResolver{
			Accessor: protocompile.SourceAccessorFromMap(map[string]string{"x/door.proto": schema}),
		},
	}
	files, err := compiler.Compile(t.Context(), "x/door.proto")
	if err != nil {
		t.Fatal(err)
	}
	generated := renderPages(files)
	for page, want := range map[string]string{publicPage: wantPublicPage, peerPage: wantPeerPage} {
		got := strings.TrimPrefix(string(generated[page]), preambles[page])
		if want := strings.ReplaceAll(want, "¬", "`"); got != want {
			t.Errorf("%s: got:\n%s\nwant:\n%s", page, got, want)
		}
	}
}

// compileRepoProtos compiles the repository's .proto files.
func compileRepoProtos(t *testing.T) linker.Files {
	t.Helper()
	sources, err := protoFiles("..")
	if err != nil {
		t.Fatal(err)
	}
	files, err := compile("..", sources)
	if err != nil {
		t.Fatal(err)
	}
	if len(files) == 0 {
		t.Fatal("found no .proto files")
	}
	return files
}

func TestPagesAreUpToDate(t *testing.T) {
	for page, want := range renderPages(compileRepoProtos(t)) {
		got, err := os.ReadFile("../../docs/" + page)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(got, want) {
			t.Errorf("docs/%s is out of date: run go generate ./proto", page)
		}
	}
}

// TestAnchorsResolve checks the links within and between the pages against GitHub's anchor rules.
func TestAnchorsResolve(t *testing.T) {
	headings := regexp.MustCompile(`(?m)^#+ (.*)$`)
	punctuation := regexp.MustCompile(`[^\w -]`)
	links := regexp.MustCompile(`\]\(([^)#]*)#([^)]*)\)`)
	generated := renderPages(compileRepoProtos(t))
	anchors := map[string]bool{}
	for page, content := range generated {
		for _, heading := range headings.FindAllStringSubmatch(string(content), -1) {
			slug := punctuation.ReplaceAllString(strings.ToLower(heading[1]), "")
			target := page + "#" + strings.ReplaceAll(slug, " ", "-")
			if anchors[target] {
				t.Errorf("duplicate anchor %s", target)
			}
			anchors[target] = true
		}
	}
	for page, content := range generated {
		found := links.FindAllStringSubmatch(string(content), -1)
		if len(found) < 100 {
			t.Errorf("%s has %d links, want at least 100", page, len(found))
		}
		for _, link := range found {
			target := page
			if link[1] != "" {
				target = path.Join(path.Dir(page), link[1])
			}
			if !anchors[target+"#"+link[2]] {
				t.Errorf("%s links to %s#%s, which does not exist", page, target, link[2])
			}
		}
	}
}

func TestPeerProtocolIsSeparate(t *testing.T) {
	generated := renderPages(compileRepoProtos(t))
	for heading, want := range map[string]string{
		"Service KV": publicPage, "Service Cluster": publicPage, "Grant": publicPage,
		"Reason": publicPage, "ErrorInfo": publicPage, "ItemAddress": publicPage,
		"Service Replica": peerPage, "Frame": peerPage, "ClusterDocument": peerPage,
		"AccessDocument": peerPage, "TokenClaims": peerPage,
	} {
		for page, content := range generated {
			if got := bytes.Contains(content, []byte("\n### "+heading+"\n")); got != (page == want) {
				t.Errorf("%s contains %q: %t; want it only in %s", page, heading, got, want)
			}
		}
	}
}

// TestPublicAPIIsDocumented checks that no field or enum value on the public page lacks a comment.
func TestPublicAPIIsDocumented(t *testing.T) {
	for line := range strings.Lines(string(renderPages(compileRepoProtos(t))[publicPage])) {
		if strings.HasSuffix(line, "|  |\n") {
			t.Errorf("missing description: %s", line)
		}
	}
}
