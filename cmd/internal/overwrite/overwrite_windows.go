package overwrite

// Target finds nothing, because cmd.exe opens a file in the same way for > and >>.
func Target() string { return "" }
