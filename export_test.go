package holdfast

// MissDeadline moves the lease's deadline into the past without notifying it, as a process pause would.
func (l *Lease) MissDeadline() { l.hold.deadline.Store(0) }
