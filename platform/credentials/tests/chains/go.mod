module engram.example/chains

go 1.26.0
