"""Roster on other systems than that of the build: glibc 2.17, arm64 and Windows."""
