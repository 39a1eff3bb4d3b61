"""What the operator should do, in the commands of the machine's runner.

It may import `store` and the foundations.

docs/design/advice.md has the reasons.
"""
