package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/printer"
	"go/token"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
)

// listChangedTests returns the sorted tests of the working tree at root that differ from those of a commit,
// or use a function or variable of a test file that does. Code that has only moved is unchanged.
func listChangedTests(root, commit string) ([]string, error) {
	touched, before, err := readTouchedFiles(root, commit)
	if err != nil {
		return nil, err
	}
	const changedNode = "a change"
	packages := make(map[string]referenceGraph)
	err = walkSources(os.DirFS(root), func(name string, file *ast.File) error {
		if !strings.HasSuffix(name, "_test.go") {
			return nil
		}
		if packages[path.Dir(name)] == nil {
			packages[path.Dir(name)] = make(referenceGraph)
		}
		g := packages[path.Dir(name)].add(file)
		if slices.Contains(touched, name) {
			forEachDeclaration(file, func(name string, node ast.Node) {
				if !before[sourceText(node)] {
					g[changedNode] = append(g[changedNode], name)
				}
			})
		}
		return nil
	})
	var tests []string
	for dir, g := range packages {
		for _, name := range g.dependents(changedNode) {
			if name == "TestMain" || name == "init" {
				tests = append(tests, "./"+dir+" .*")
			} else if testName.MatchString(name) {
				tests = append(tests, "./"+dir+" "+name)
			}
		}
	}
	slices.Sort(tests)
	return tests, err
}

// readTouchedFiles returns the test files that differ from a commit, and their declarations in that commit.
func readTouchedFiles(root, commit string) (names []string, declarations map[string]bool, err error) {
	untracked, err := git(root, "ls-files", "--others", "--exclude-standard", "*_test.go")
	if err != nil {
		return nil, nil, err
	}
	diff, err := git(root, "diff", "--name-status", "--no-renames", commit, "--", "*_test.go")
	if err != nil {
		return nil, nil, err
	}
	names, declarations = strings.Split(untracked, "\n"), make(map[string]bool)
	for line := range strings.Lines(diff) {
		status, name, _ := strings.Cut(strings.TrimSpace(line), "\t")
		if names = append(names, name); status == "A" {
			continue
		}
		text, err := git(root, "show", commit+":"+name)
		if err != nil {
			return nil, nil, err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			return nil, nil, err
		}
		forEachDeclaration(file, func(_ string, node ast.Node) { declarations[sourceText(node)] = true })
	}
	return names, declarations, nil
}

// sourceText prints a declaration without its comments and line breaks.
func sourceText(node ast.Node) string {
	var b strings.Builder
	_ = printer.Fprint(&b, token.NewFileSet(), node) // writing to memory cannot fail
	return b.String()
}

func git(root string, args ...string) (string, error) {
	var messages strings.Builder
	cmd := exec.Command("git", args...)
	cmd.Dir, cmd.Stderr = root, &messages
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", args[0], err, &messages)
	}
	return string(out), nil
}
