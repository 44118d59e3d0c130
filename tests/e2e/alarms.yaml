causes: {}
tests: {}
