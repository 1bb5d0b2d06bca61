image: localhost/busybox:1
greeting: hello
