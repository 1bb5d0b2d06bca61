module engram.example/chains

go 1.27.0
