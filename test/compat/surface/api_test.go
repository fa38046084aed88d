package surface

import (
	"errors"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/printer"
	"go/token"
	"path/filepath"
	"strings"
)

// listAPI returns one line for each exported declaration and struct field of the package in dir. The
// lines of functions, methods and fields include the type. Parameter names are omitted, because
// callers do not depend on them.
func listAPI(dir string) (lines []string, err error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return nil, err
	}
	set := token.NewFileSet()
	var parsed []*ast.File
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, parseErr := parser.ParseFile(set, name, nil, parser.SkipObjectResolution)
		err = errors.Join(err, parseErr)
		parsed = append(parsed, file)
	}
	if err != nil {
		return nil, err
	}
	// NewFromFiles drops unexported declarations.
	pkg, err := doc.NewFromFiles(set, parsed, filepath.Base(dir))
	if err != nil {
		return nil, err
	}
	s := apiListing{pkgName: pkg.Name}
	s.addValues(pkg.Consts, pkg.Vars)
	s.addFuncs(pkg.Funcs)
	for _, t := range pkg.Types {
		s.addValues(t.Consts, t.Vars)
		s.addFuncs(t.Funcs, t.Methods)
		for _, spec := range t.Decl.Specs {
			s.addType(spec.(*ast.TypeSpec)) // a type declaration contains only TypeSpecs
		}
	}
	return s.lines, s.err
}

// apiListing accumulates the API listing of one package.
type apiListing struct {
	pkgName string
	lines   []string
	err     error
}

func (s *apiListing) add(what string, node ast.Node) {
	line := s.pkgName + "." + what
	if node != nil {
		dropParamNames(node)
		var b strings.Builder
		s.err = errors.Join(s.err, printer.Fprint(&b, token.NewFileSet(), node))
		line += " " + strings.Join(strings.Fields(b.String()), " ")
	}
	s.lines = append(s.lines, line)
}

func (s *apiListing) addValues(lists ...[]*doc.Value) {
	for _, list := range lists {
		for _, value := range list {
			for _, name := range value.Names {
				if ast.IsExported(name) {
					s.add(name, nil)
				}
			}
		}
	}
}

func (s *apiListing) addFuncs(lists ...[]*doc.Func) {
	for _, list := range lists {
		for _, f := range list {
			name := f.Name
			if f.Recv != "" {
				name = strings.Trim(f.Recv, "*") + "." + f.Name
			}
			s.add(name, f.Decl.Type)
		}
	}
}

func (s *apiListing) addType(spec *ast.TypeSpec) {
	fields, ok := spec.Type.(*ast.StructType)
	switch {
	case !ok && hasUnexportedName(spec.Type):
		s.add(spec.Name.Name, nil) // callers cannot construct it, so its definition may change
	case !ok:
		s.add(spec.Name.Name, spec.Type)
	default:
		s.add(spec.Name.Name, nil)
		for _, field := range fields.Fields.List {
			for _, name := range field.Names {
				s.add(spec.Name.Name+"."+name.Name, field.Type)
			}
		}
	}
}

// hasUnexportedName reports whether a type expression contains an unexported name.
func hasUnexportedName(node ast.Expr) (found bool) {
	ast.Inspect(node, func(n ast.Node) bool {
		if name, ok := n.(*ast.Ident); ok && !ast.IsExported(name.Name) && !doc.IsPredeclared(name.Name) {
			found = true
		}
		_, isQualified := n.(*ast.SelectorExpr)
		return !isQualified
	})
	return found
}

// dropParamNames removes the parameter and result names from all function types in a syntax tree.
func dropParamNames(node ast.Node) {
	ast.Inspect(node, func(n ast.Node) bool {
		f, ok := n.(*ast.FuncType)
		if !ok {
			return true
		}
		for _, list := range []*ast.FieldList{f.Params, f.Results} {
			if list == nil {
				continue
			}
			var types []*ast.Field
			for _, field := range list.List {
				for range max(1, len(field.Names)) {
					types = append(types, &ast.Field{Type: field.Type})
				}
			}
			list.List = types
		}
		return true
	})
}
