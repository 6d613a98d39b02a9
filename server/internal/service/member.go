package service

// Member describes one daemon of a cluster, as seen by the daemon that reports it.
type Member struct {
	Name    string
	Address string // the HOST:PORT that the other members connect to
	Self    bool   // it is the reporting daemon
	Leader  bool
	Healthy bool   // it responds and follows a leader
	Problem string // why it is not healthy
}
