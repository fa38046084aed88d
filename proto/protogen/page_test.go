package main

import (
	"bytes"
	"os"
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

const wantPage = `- [door.proto](#doorproto): The file comment.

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

func TestRenderPage(t *testing.T) {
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
	got := strings.TrimPrefix(string(renderPage(files)), preamble)
	if want := strings.ReplaceAll(wantPage, "¬", "`"); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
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

func TestPageIsUpToDate(t *testing.T) {
	got, err := os.ReadFile("../../docs/" + pagePath)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, renderPage(compileRepoProtos(t))) {
		t.Errorf("docs/%s is out of date: run go generate ./proto", pagePath)
	}
}

// TestAnchorsResolve checks the links within the page against GitHub's anchor rules.
func TestAnchorsResolve(t *testing.T) {
	headings := regexp.MustCompile(`(?m)^#+ (.*)$`)
	punctuation := regexp.MustCompile(`[^\w -]`)
	links := regexp.MustCompile(`\]\(#([^)]*)\)`)
	page := string(renderPage(compileRepoProtos(t)))
	anchors := map[string]bool{}
	for _, heading := range headings.FindAllStringSubmatch(page, -1) {
		slug := punctuation.ReplaceAllString(strings.ToLower(heading[1]), "")
		target := strings.ReplaceAll(slug, " ", "-")
		if anchors[target] {
			t.Errorf("duplicate anchor #%s", target)
		}
		anchors[target] = true
	}
	found := links.FindAllStringSubmatch(page, -1)
	if len(found) < 100 {
		t.Errorf("the page has %d links, want at least 100", len(found))
	}
	for _, link := range found {
		if !anchors[link[1]] {
			t.Errorf("the page links to #%s, which does not exist", link[1])
		}
	}
}

func TestPeerProtocolIsLeftOut(t *testing.T) {
	page := renderPage(compileRepoProtos(t))
	for heading, want := range map[string]bool{
		"Service KV": true, "Service Cluster": true, "Grant": true,
		"Reason": true, "ErrorInfo": true, "ItemAddress": true,
		"Service Replica": false, "Frame": false, "ClusterDocument": false,
		"AccessDocument": false, "TokenClaims": false,
	} {
		if got := bytes.Contains(page, []byte("\n### "+heading+"\n")); got != want {
			t.Errorf("the page contains %q: %t, want %t", heading, got, want)
		}
	}
}

// TestPublicAPIIsDocumented checks that no field or enum value on the page lacks a comment.
func TestPublicAPIIsDocumented(t *testing.T) {
	for line := range strings.Lines(string(renderPage(compileRepoProtos(t)))) {
		if strings.HasSuffix(line, "|  |\n") {
			t.Errorf("missing description: %s", line)
		}
	}
}
