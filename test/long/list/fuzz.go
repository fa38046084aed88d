package main

import (
	"fmt"
	"go/ast"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// selectFuzzTargets returns the targets of a share such as 2/4, of a package or with a name.
func selectFuzzTargets(fsys fs.FS, selection string) ([]string, error) {
	all, err := listFuzzTargets(fsys)
	if err != nil {
		return nil, err
	}
	var share, numShares int
	_, err = fmt.Sscanf(selection, "%d/%d\n", &share, &numShares)
	isShare := err == nil && numShares > 0
	var selected []string
	for i, target := range all {
		// Shares are contiguous, so that each compiles few packages.
		inShare := isShare && i*numShares/len(all) == share-1
		if inShare || slices.Contains(strings.Fields(target), selection) {
			selected = append(selected, target)
		}
	}
	if len(selected) == 0 {
		return nil, fmt.Errorf("%q selects none of the %d fuzz targets: want K/N, ./PACKAGE or a target's name",
			selection, len(all))
	}
	return selected, nil
}

// listFuzzTargets returns the sorted fuzz targets of the module in fsys, each as "./PACKAGE TARGET".
func listFuzzTargets(fsys fs.FS) ([]string, error) {
	var targets []string
	err := walkSources(fsys, func(name string, file *ast.File) error {
		if !strings.HasSuffix(name, "_test.go") {
			return nil
		}
		for _, decl := range file.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if ok && f.Recv == nil && strings.HasPrefix(f.Name.Name, "Fuzz") {
				targets = append(targets, "./"+path.Dir(name)+" "+f.Name.Name)
			}
		}
		return nil
	})
	slices.Sort(targets)
	return targets, err
}
