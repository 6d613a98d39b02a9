package acquireopts

// LossError is an error with which the function passed to Client.Do has its lease reported as lost. The lock is
// released as usual. Package once returns it for a run that was not recorded, so that the alert on lost locks fires.
type LossError struct{ Cause error }

func (e LossError) Error() string { return e.Cause.Error() }
