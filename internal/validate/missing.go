package validate

// PrefixReminder belongs in every error for a missing store. An environment that has lost one variable has probably
// lost the other, and whoever restores only the store gets a lock that the application holds under its prefix.
const PrefixReminder = "if your other programs have " + PrefixVariable + ", set that too, or this one takes " +
	"different locks; cron and sudo pass on neither variable"
