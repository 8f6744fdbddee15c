"""The lengths, in characters, to which text of unbounded size is cut.

The first three are limits of the CRDs: the API server rejects a whole status if one field is longer.
"""

MAX_CONDITION_MESSAGE = 4096  # also for the error of a failed Backup or Restore
MAX_STATUS_TEXT = 1024  # any other message in a status
MAX_SHORT_TEXT = 256  # a short status field, such as the copy of an annotation that was handled
MAX_ERROR_EXCERPT = 300  # another program's error, quoted in one of our messages
MAX_ECHOED_INPUT = 80  # a user's invalid input, quoted in the error about it
