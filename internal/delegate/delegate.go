// Package delegate lets a public type offer operations to Holdfast's other packages, without exporting a method for
// them.
package delegate

// A Link leads to a value that has the operations. A public type embeds it under an unexported alias.
type Link struct{ target any }

// To returns a link to target.
func To(target any) Link { return Link{target} }

func (l Link) delegate() any { return l.target }

// Of returns the target of the link that v embeds. It reports false if v has no link, or if the target is not a T.
func Of[T any](v any) (target T, ok bool) {
	if link, linked := v.(interface{ delegate() any }); linked {
		target, ok = link.delegate().(T)
	}
	return target, ok
}
