package callopts

import "testing"

func TestOptionsReachOnlyDerivedContexts(t *testing.T) {
	parent := With(t.Context(), func(o *Options) { o.TableAccess = true })
	child := With(parent, func(o *Options) { o.Preauthorized = true })
	sibling := With(parent, func(o *Options) { o.SessionCapacity = 3 })
	for _, c := range []struct {
		name      string
		got, want Options
	}{
		{"root", From(t.Context()), Options{}},
		{"parent", From(parent), Options{TableAccess: true}},
		{"child", From(child), Options{TableAccess: true, Preauthorized: true}},
		{"sibling", From(sibling), Options{TableAccess: true, SessionCapacity: 3}},
	} {
		if c.got != c.want {
			t.Errorf("options of the %s = %+v, want %+v", c.name, c.got, c.want)
		}
	}
}
