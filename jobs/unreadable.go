package jobs

import "time"

// The values of [Run.ID] in the placeholder run of an unreadable job.
const (
	corruptID     = "corrupt"
	newerFormatID = "newer format"
)

const corruptDetail = "the record is corrupt; the job's next run replaces it"

// Unreadable says why the job's record cannot be read: "corrupt", or "newer format" if a later version of Holdfast has
// written it. It returns "" for a record that was read.
//
// Nothing shows that such a job is healthy, so its state is [Failing]. Its only run is a placeholder, which has failed
// at the Unix epoch and has the reason in its Detail.
func (j *Job) Unreadable() string {
	if len(j.Runs) == 1 && j.Runs[0].isPlaceholder() {
		return j.Runs[0].ID
	}
	return ""
}

// isPlaceholder relies on [Run.validate], which accepts no such start time.
func (r *Run) isPlaceholder() bool { return r.Started.Unix() <= 0 }

// unreadableJob returns the job of a key whose record cannot be read. The name comes from the key, because that decides
// who may see the job.
func unreadableJob(key, id, detail string) Job {
	epoch := time.Unix(0, 0).UTC()
	run := Run{ID: id, Started: epoch, Ended: epoch, Outcome: Failed, Detail: detail}
	return Job{Name: nameOf(key), State: Failing, Runs: []Run{run}}
}
