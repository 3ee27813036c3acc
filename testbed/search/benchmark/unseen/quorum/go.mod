module quorum

go 1.19
